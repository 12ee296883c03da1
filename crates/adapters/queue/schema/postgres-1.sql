-- The tables of 1.sql to 3.sql, and one for output. Columns of the type bytea are encrypted. Texts that users choose have hash
-- indexes, since entries of a B-tree are limited to 2,700 bytes; the only writer keeps them unique.
CREATE TABLE task (
    id bigint PRIMARY KEY,
    spec bytea NOT NULL,
    item_values bytea,
    total bigint NOT NULL,
    queue text NOT NULL,
    name text,
    grp text,
    accepted_ms bigint NOT NULL,
    ending text,
    reason bytea,
    state text,
    ended_ms bigint,
    succeeded bigint NOT NULL DEFAULT 0,
    failed bigint NOT NULL DEFAULT 0,
    keep_ms bigint NOT NULL,
    forget_ms bigint
);
CREATE INDEX task_open ON task (id) WHERE state IS NULL;
CREATE INDEX task_group ON task USING hash (grp) WHERE grp IS NOT NULL;
CREATE INDEX task_forget ON task (forget_ms) WHERE forget_ms IS NOT NULL;
CREATE INDEX task_unsuccessful ON task (state, id) WHERE state != 'succeeded';

CREATE TABLE item (
    task bigint NOT NULL,
    item bigint NOT NULL,
    attempt bigint NOT NULL,
    failures bigint NOT NULL,
    worker bigint,
    due_ms bigint,
    result bigint,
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
    PRIMARY KEY (task, item)
);

CREATE TABLE worker (
    id bigint PRIMARY KEY,
    attach bytea NOT NULL,
    patience_ms bigint NOT NULL
);

CREATE TABLE fact (
    name text PRIMARY KEY,
    value bytea
);

CREATE TABLE request (
    key text NOT NULL,
    tasks text NOT NULL,
    forget_ms bigint NOT NULL,
    digest bytea
);
CREATE INDEX request_key ON request USING hash (key);
CREATE INDEX request_forget ON request (forget_ms);

CREATE TABLE schedule (
    name text COLLATE "C" NOT NULL,
    cron text NOT NULL,
    overlap text NOT NULL,
    spec bytea NOT NULL,
    next_ms bigint,
    last_task bigint,
    delay_ms bigint,
    deadline_ms bigint,
    cluster text
);
CREATE INDEX schedule_name ON schedule USING hash (name);

-- The bytes of a stream from first_byte up to, but without, end_byte. Its name is that of the file that SQLite's queue has for it.
CREATE TABLE output (
    task bigint NOT NULL,
    stream text COLLATE "C" NOT NULL,
    first_byte bigint NOT NULL,
    end_byte bigint NOT NULL,
    content bytea NOT NULL,
    PRIMARY KEY (task, stream, end_byte)
);
