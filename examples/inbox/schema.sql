-- A row says that the consumer group has applied the message. Delete rows only when they are older
-- than the topic's retention and its longest retry.
CREATE TABLE inbox (
    consumer_group text,
    topic          text,
    message_key    text,
    applied_at     timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (consumer_group, topic, message_key)
);

CREATE TABLE balances (
    topic   text,
    account integer,
    balance bigint NOT NULL,
    PRIMARY KEY (topic, account)
);
