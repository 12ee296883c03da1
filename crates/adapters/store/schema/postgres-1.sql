-- The tables of 1.sql. Columns of the type bytea are encrypted.
CREATE TABLE lease (
    cluster    text COLLATE "C" PRIMARY KEY,
    generation bigint NOT NULL,
    holder     bytea
);

CREATE TABLE cluster (
    name     text COLLATE "C" PRIMARY KEY,
    revision bigint NOT NULL,
    record   bytea NOT NULL
);

CREATE TABLE node (
    cluster  text COLLATE "C" NOT NULL,
    name     text COLLATE "C" NOT NULL,
    revision bigint NOT NULL,
    record   bytea NOT NULL,
    PRIMARY KEY (cluster, name)
);

CREATE TABLE intent (
    number  bigint PRIMARY KEY,
    cluster text COLLATE "C" NOT NULL,
    id      text COLLATE "C" NOT NULL,
    record  bytea NOT NULL,
    UNIQUE (cluster, id)
);

CREATE TABLE event (
    cluster text COLLATE "C" NOT NULL,
    number  bigint NOT NULL,
    event   bytea NOT NULL,
    PRIMARY KEY (cluster, number)
);
