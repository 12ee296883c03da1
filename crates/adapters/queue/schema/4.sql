-- How many runs of the item never started, and what the worker knew about the last one.
ALTER TABLE item ADD COLUMN returned INTEGER NOT NULL DEFAULT 0;
ALTER TABLE item ADD COLUMN details TEXT;

-- A group is used in rounds. These mark the first task of a round, and the last task before one that waits for the group.
ALTER TABLE task ADD COLUMN starts_round INTEGER NOT NULL DEFAULT 0;
ALTER TABLE task ADD COLUMN is_followed INTEGER NOT NULL DEFAULT 0;

-- The earlier attempts of items. Their numbers count only the runs that have started.
CREATE TABLE earlier_run (
    task INTEGER NOT NULL,
    item INTEGER NOT NULL,
    number INTEGER NOT NULL,
    attempt INTEGER NOT NULL,
    ran_on TEXT,
    outcome TEXT,
    started_ms INTEGER,
    duration_us INTEGER,
    cpu_us INTEGER,
    memory_bytes_max INTEGER,
    stdout BLOB,
    stderr BLOB,
    stdout_bytes INTEGER,
    stderr_bytes INTEGER,
    failed_items TEXT,
    details TEXT,
    PRIMARY KEY (task, item, number)
);

-- The files on whose content all items of an array must agree, by the hashes of their names, with the first item that used each.
CREATE TABLE shared_file (
    task INTEGER NOT NULL,
    is_output INTEGER NOT NULL,
    name TEXT NOT NULL,
    item INTEGER NOT NULL,
    digest TEXT NOT NULL,
    PRIMARY KEY (task, is_output, name)
);
