-- Version 0.5 would ignore the defaults that the conversion records for running clusters. If it still has this file open, it cannot
-- take a lease, since it writes the format 4. Its error shows the name of the constraint.
UPDATE lease SET holder = NULL;
ALTER TABLE lease DROP COLUMN format;
ALTER TABLE lease ADD COLUMN format INTEGER
    CONSTRAINT "only muster 0.6 or later may change this state" CHECK (holder IS NULL OR coalesce(format, 0) >= 5);

-- The clusters whose records and documents have yet to be converted. The empty name stands for the documents of no cluster.
CREATE TABLE unconverted (name TEXT PRIMARY KEY) STRICT, WITHOUT ROWID;
INSERT INTO unconverted SELECT name FROM cluster;
