-- See 5.sql.
UPDATE lease SET holder = NULL;
ALTER TABLE lease DROP COLUMN format;
ALTER TABLE lease ADD COLUMN format bigint
    CONSTRAINT "only muster 0.6 or later may change this state" CHECK (holder IS NULL OR coalesce(format, 0) >= 5);

CREATE TABLE unconverted (name text COLLATE "C" PRIMARY KEY);
INSERT INTO unconverted SELECT name FROM cluster;
