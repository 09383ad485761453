"""The ledger accepts correct histories, and finds each flaw that is planted in one."""

import unittest

from .ledger import AUDIT, Excuse, Kind, Ledger, Mark, Message, Subscription

TOPIC, HOME = "one/Orders", "one/a"


class Checks(unittest.TestCase):
    def setUp(self):
        self.ledger = Ledger()
        self.ledger.subscribe("billing", TOPIC, Subscription(ordered=True, tracked=True))

    def send(self, body, key="alice", acknowledged=True, home=HOME, **more):
        message = self.ledger.sending(Message(TOPIC, body, key, ordered=True, home=home, **more))
        if acknowledged:
            self.ledger.acknowledged(message)
        return message

    def receive(self, *bodies, readers=("billing", AUDIT)):
        for reader in readers:
            for body in bodies:
                self.ledger.received(reader, TOPIC, body)

    def assert_found(self, *expected):
        self.assertCountEqual([(it.kind, it.subject) for it in self.ledger.verdict()], expected)

    def test_duplicates_and_unknown_outcomes_are_allowed(self):
        self.send("1")
        self.send("timed out, stored", acknowledged=False)
        self.send("timed out, not stored", acknowledged=False)
        self.send("2")
        self.receive("1", "2", "1", "timed out, stored", "2")
        self.assertTrue(self.ledger.is_settled())
        self.assert_found()

    def test_a_skipped_message_is_lost_although_the_topic_has_it(self):
        self.send("1")
        self.receive("1", readers=[AUDIT])
        self.assertFalse(self.ledger.is_settled())
        self.assert_found((Kind.LOST, "billing"))

    def test_a_consumed_message_must_be_retained(self):
        self.send("1")
        self.receive("1", readers=["billing"])
        self.assert_found((Kind.LOST, AUDIT))

    def test_earlier_messages_are_owed_only_with_the_backlog(self):
        self.ledger.give_up([self.send("purged")], Excuse("purge"))
        self.send("1")
        self.ledger.subscribe("late", TOPIC, Subscription())
        self.ledger.subscribe("link", TOPIC, Subscription(), backlog=True)
        self.receive("1")
        self.assert_found((Kind.LOST, "link"))
        self.receive("1", readers=["link"])
        self.assert_found()

    def test_order_is_by_key(self):
        for body, key in ("a1", "alice"), ("b1", "bob"), ("b2", "bob"):
            self.send(body, key)
        self.receive("b2", "a1")
        self.assert_found((Kind.LOST, "billing"), (Kind.LOST, AUDIT))
        self.receive("b1")
        self.assert_found((Kind.REORDERED, "billing"))

    def test_a_message_that_was_never_sent_is_foreign(self):
        self.receive("phantom", readers=["billing"])
        self.assert_found((Kind.FOREIGN, "billing"))

    def test_a_deleted_group_still_may_not_receive_other_keys(self):
        self.ledger.subscribe("lite", TOPIC, Subscription(lambda it: it.key == "alice"))
        self.ledger.unsubscribe("lite")
        self.send("for alice")
        self.send("for bob", "bob")
        self.receive("for alice", "for bob")
        self.assert_found()
        self.receive("for bob", readers=["lite"])
        self.assert_found((Kind.FOREIGN, "lite"))

    def test_what_is_given_up_must_be_reported_in_full(self):
        self.ledger.give_up([self.send("1"), self.send("2")], Excuse("expiry", counted=True))
        self.ledger.reported("billing", 1)
        self.ledger.reported("another group", 1)
        self.assert_found((Kind.UNREPORTED, "billing"))
        self.ledger.reported("billing", 1)
        self.assert_found()

    def test_a_release_concerns_one_reader(self):
        self.ledger.release(AUDIT, [self.send("1")])
        self.assert_found((Kind.LOST, "billing"))

    def test_a_removed_message_may_not_return_unless_it_was_pending(self):
        messages = [self.send("1"), self.send("delayed", pending=True)]
        self.ledger.give_up(messages, Excuse("purge"), removed=True)
        self.receive("delayed")
        self.assert_found()
        self.receive("1", readers=[AUDIT])
        self.assert_found((Kind.RESURRECTED, AUDIT))

    def test_a_salvaged_message_is_owed_again_in_any_order(self):
        stranded, takeover = [self.send("1")], Excuse("takeover")
        self.ledger.give_up(stranded, takeover)
        self.send("2")
        self.receive("2")
        self.assert_found()
        self.ledger.reinstate(stranded, takeover)
        self.assert_found((Kind.LOST, "billing"), (Kind.LOST, AUDIT))
        self.receive("1")
        self.assert_found()

    def restore(self):
        self.send("before")
        begun = self.ledger.mark(HOME)
        self.send("during")
        mark = self.ledger.mark(HOME, begun)
        self.send("after")
        self.send("elsewhere", "bob", home="one/b")
        self.ledger.roll_back(HOME, mark)

    def test_a_restore_keeps_the_backup_and_the_other_groups(self):
        self.restore()
        self.assertCountEqual(
            [it.body for it in self.ledger.retained(TOPIC)], ["before", "elsewhere"]
        )
        self.receive("before", "elsewhere", "during")
        self.assert_found()

    def test_a_discarded_message_stays_discarded_in_later_backups(self):
        self.restore()
        self.ledger.roll_back(HOME, self.ledger.mark(HOME))
        self.receive("before", "elsewhere")
        self.receive("after", readers=[AUDIT])
        self.assert_found((Kind.RESURRECTED, AUDIT))

    def consume(self, *bodies, **more):
        """Sends messages, which `billing` receives and commits."""
        messages = [self.send(body, **more) for body in bodies]
        self.receive(*bodies)
        self.ledger.completed("billing", TOPIC, bodies)
        return messages

    def test_only_a_message_in_flight_may_be_received_again(self):
        self.consume("committed")
        self.send("in flight")
        self.receive("in flight", "in flight")
        self.assert_found()
        self.receive("committed")
        self.assert_found((Kind.REPLAYED, "billing"))

    def test_a_rewind_allows_one_replay_to_one_reader(self):
        self.ledger.subscribe("search", TOPIC, Subscription())
        messages = self.consume("1")
        self.receive("1", readers=["search"])
        self.ledger.completed("search", TOPIC, ["1"])
        self.ledger.rewind("billing", messages)
        self.receive("1", readers=["billing", "search"])
        self.assert_found((Kind.REPLAYED, "search"))
        self.ledger.completed("billing", TOPIC, ["1"])
        self.receive("1")
        self.assert_found((Kind.REPLAYED, "search"), (Kind.REPLAYED, "billing"))

    def test_a_restore_replays_only_what_was_committed_after_its_backup_began(self):
        self.consume("before")
        self.send("during")
        begun = self.ledger.mark(HOME)
        self.receive("during")
        self.ledger.completed("billing", TOPIC, ["during"])
        self.ledger.roll_back(HOME, self.ledger.mark(HOME, begun))
        self.receive("during")
        self.assert_found()
        self.receive("before")
        self.assert_found((Kind.REPLAYED, "billing"))

    def test_a_fork_replays_nothing_of_another_broker_group(self):
        self.consume("elsewhere", home="one/b")
        self.ledger.fork(HOME, Mark())
        self.receive("elsewhere")
        self.assert_found((Kind.REPLAYED, "billing"))

    def test_an_offset_in_another_broker_group_excuses_no_replay(self):
        self.ledger.left_at_start("billing", TOPIC, "one/other")
        self.consume("before")
        self.ledger.fork(HOME, self.ledger.mark(HOME))
        self.receive("before")
        self.assert_found((Kind.REPLAYED, "billing"))

    def test_only_a_fork_returns_a_reader_to_the_offset_of_a_reset(self):
        self.ledger.left_at_start("billing", TOPIC)
        self.consume("before")
        self.ledger.fork(HOME, self.ledger.mark(HOME))
        self.receive("before")
        self.assert_found()
        self.consume("after")
        self.receive("after")
        self.assert_found((Kind.REPLAYED, "billing"))

    def test_the_earliest_fork_limits_the_replay_for_a_new_client_id(self):
        self.consume("before")
        self.assertEqual(self.ledger.beyond_forks(), [])
        for body in "between", "after":
            self.ledger.fork(HOME, self.ledger.mark(HOME))
            self.consume(body)
        self.consume("elsewhere", home="one/b")
        self.assertEqual([it.body for it in self.ledger.beyond_forks()], ["between", "after"])

    def test_a_timer_that_is_pending_at_a_fork_lies_beyond_it(self):
        self.consume("delivered", pending=True)
        self.send("waiting", pending=True)
        self.ledger.fork(HOME, self.ledger.mark(HOME))
        self.assertEqual([it.body for it in self.ledger.beyond_forks()], ["waiting"])

    def test_a_link_or_a_salvage_may_store_a_message_again(self):
        self.consume("copied", copy=True, unique=True)
        self.consume("salvaged", resent=True, unique=True)
        self.ledger.stored(TOPIC, ["copied", "salvaged"] * 2)
        self.receive("copied", "salvaged")
        self.assert_found()

    def test_a_deduplicated_message_is_stored_once(self):
        self.consume("plain")
        self.consume("invoice", unique=True)
        self.ledger.stored(TOPIC, ["plain", "invoice", "plain"])
        self.assert_found()
        self.ledger.stored(TOPIC, ["invoice", "plain", "invoice"])
        self.assert_found((Kind.DUPLICATED, TOPIC))

    def test_each_prefix_of_the_bucket_needs_an_explanation(self):
        self.ledger.prefixes_allowed = 1
        self.ledger.archived(["log"])
        self.assert_found()
        self.ledger.archived(["log", "log-copy"])
        self.assert_found((Kind.BLOATED, "bucket"))
