CREATE TABLE document (
    name     TEXT PRIMARY KEY,
    revision INTEGER NOT NULL,
    content  BLOB NOT NULL
) STRICT;

-- One row: the number of the last commit.
CREATE TABLE counter (revision INTEGER NOT NULL) STRICT;
INSERT INTO counter VALUES (0);
