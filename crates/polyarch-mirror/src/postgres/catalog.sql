-- The tables and views that the mirror has created. A regclass survives pg_dump and pg_upgrade, and does not match a
-- later table of the same name.
CREATE TABLE polyarch_relations (
    keyspace text NOT NULL,
    suffix text NOT NULL,
    relation regclass NOT NULL,
    reported_at timestamptz NOT NULL DEFAULT now(),
    warning text,
    PRIMARY KEY (keyspace, suffix)
);

CREATE TABLE polyarch_streams (
    keyspace text NOT NULL,
    placement text NOT NULL,
    -- These two are committed with the rows.
    cursor bytea,
    token bytea,
    state text NOT NULL DEFAULT 'behind',
    lag_seconds bigint NOT NULL DEFAULT 0,
    error text,
    columns jsonb NOT NULL DEFAULT '{}',
    PRIMARY KEY (keyspace, placement)
);

-- The mirror writes only changes, so it would never repair a row. Privileges cannot prevent the owner's mistakes.
-- The argument is the table's name, because a renamed table is no longer the mirror's.
CREATE OR REPLACE FUNCTION polyarch_read_only() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF TG_TABLE_NAME = TG_ARGV[0] AND current_setting('polyarch.may_write', true) IS DISTINCT FROM 'on' THEN
        RAISE 'only polyarch mirror can change the rows of %', TG_RELID::regclass
            USING HINT = 'Change the documents in Polyarch. To fill the table again, run polyarch mirror reload.';
    END IF;
    RETURN NULL;
END
$$;

-- A document can be older than the declaration of a type. With a plain cast, it would fail every query of the view.
CREATE OR REPLACE FUNCTION polyarch_number(value text) RETURNS numeric LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
    SELECT CASE
        WHEN length(value) < 4000 AND value ~ E'^[ \t\r\n]*[-+]?([0-9]+[.]?[0-9]*|[.][0-9]+)([eE][-+]?[0-9]{1,4})?[ \t\r\n]*$'
        THEN value::numeric
    END
$$;

CREATE OR REPLACE FUNCTION polyarch_time(value text) RETURNS timestamptz LANGUAGE plpgsql IMMUTABLE STRICT AS $$
BEGIN
    IF value ~* '^[0-9]{4}-[0-9]{2}-[0-9]{2}[T ][0-9:]{8}([.][0-9]+)?(Z|[-+][0-9:]{5})$' THEN
        -- Rounding to microseconds could change the day.
        IF value ~ '[0-9]{7}' THEN
            value := left(value, 26) || ltrim(substr(value, 27), '0123456789');
        END IF;
        RETURN value::timestamptz;
    ELSIF value ~ '^[0-9]{4}-[0-9]{2}-[0-9]{2}$' THEN
        RETURN (value || 'T00:00:00Z')::timestamptz;
    END IF;
    RETURN NULL;
EXCEPTION WHEN data_exception THEN
    RETURN NULL;
END
$$;
