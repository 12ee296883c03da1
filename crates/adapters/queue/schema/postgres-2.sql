-- The changes of 4.sql.

-- How many runs of the item never started, and what the worker knew about the last one.
ALTER TABLE item ADD COLUMN returned bigint NOT NULL DEFAULT 0;
ALTER TABLE item ADD COLUMN details bytea;

-- A group is used in rounds. These mark the first task of a round, and the last task before one that waits for the group.
ALTER TABLE task ADD COLUMN starts_round bigint NOT NULL DEFAULT 0;
ALTER TABLE task ADD COLUMN is_followed bigint NOT NULL DEFAULT 0;

-- The earlier attempts of items. Their numbers count only the runs that have started.
CREATE TABLE earlier_run (
    task bigint NOT NULL,
    item bigint NOT NULL,
    number bigint NOT NULL,
    attempt bigint NOT NULL,
    ran_on text,
    outcome bytea,
    started_ms bigint,
    duration_us bigint,
    cpu_us bigint,
    memory_bytes_max bigint,
    stdout bytea,
    stderr bytea,
    stdout_bytes bigint,
    stderr_bytes bigint,
    failed_items bytea,
    details bytea,
    PRIMARY KEY (task, item, number)
);

-- The files on whose content all items of an array must agree, by the hashes of their names, with the first item that used each.
CREATE TABLE shared_file (
    task bigint NOT NULL,
    is_output bigint NOT NULL,
    name text NOT NULL,
    item bigint NOT NULL,
    digest bytea NOT NULL,
    PRIMARY KEY (task, is_output, name)
);
