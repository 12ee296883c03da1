-- The tables of documents-1.sql. Columns of the type bytea are encrypted.
CREATE TABLE document (
    name     text COLLATE "C" PRIMARY KEY,
    revision bigint NOT NULL,
    content  bytea NOT NULL
);

CREATE TABLE counter (revision bigint NOT NULL);
INSERT INTO counter VALUES (0);
