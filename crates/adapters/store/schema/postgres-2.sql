-- See 4.sql.
UPDATE lease SET holder = NULL;
ALTER TABLE lease ADD COLUMN format bigint
    CONSTRAINT "only muster 0.4 or later may change this state" CHECK (holder IS NULL OR format IS NOT NULL);
