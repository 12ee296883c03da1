-- One row.
CREATE TABLE store (
    id           text NOT NULL,
    -- Shows whether a key is the right one.
    key_check    bytea NOT NULL,
    -- The ids of the state folders from which the state came and to which it went, and the latter for people.
    moved_from   text,
    moved_to     text,
    moved_place  text
);

-- The number of migrations of each group of tables, by the number of its lock.
CREATE TABLE migration (
    part    bigint PRIMARY KEY,
    applied bigint NOT NULL
);

CREATE TABLE named_lease (
    name       text COLLATE "C" PRIMARY KEY,
    -- Random, so that it differs from earlier ones even after the database was restored.
    token      bigint NOT NULL,
    holder     bytea NOT NULL,
    expires_ms bigint NOT NULL
);

CREATE FUNCTION now_ms() RETURNS bigint LANGUAGE sql
AS 'SELECT CAST(extract(epoch FROM clock_timestamp()) * 1000 AS bigint)';
