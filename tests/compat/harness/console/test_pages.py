"""Drives every page against a fast-try cluster."""

import csv
import json
import re
import time

from ..clusters import CLUSTER, GROUP, MEMBERS, OurCluster
from ..paths import binaries
from ..process import check, run, wait_until
from .browser import browse
from .scene import Scene

GET_MIN_OFFSET = 31
MARKUP = "<img src=x onerror=alert(1)><b>bold</b>"
FORMULA = "=1+cmd|' /C calc'!A0"
ORDER = '{"id":9007199254740993,"items":[{"sku":"茶-7","note":"a, b: {c}"}],"tags":[]}'


def pages(ctx):
    bucket = ctx.work / "bucket"
    bucket.mkdir()
    settings = ("traceTopicEnable=true", "transactionTimeOut=3600000")
    settings += (f"archiveUrl={bucket.as_uri()}", "archiveDeleteDelaySeconds=1")
    with OurCluster(ctx.work / "cluster", settings=settings, endpoint=True) as cluster:
        scene = Scene(cluster)
        check(scene.url.endswith(f":{cluster.ports.base + 8}/"), f"the URL is {scene.url}")
        with browse(scene.url, ctx.work) as browser:
            empty(browser)
            topics(browser, scene)
            messages(browser, scene)
            # Otherwise the consumer finds its retry topic only with its next route update.
            scene.api.post("topic/create", name="%RETRY%billing", cluster=CLUSTER, queues=1)
            with ctx.jars.start(
                "Push",
                ["--topic", "orders", "--group", "billing", "--instance", "<b>one</b>"],
                ctx.work,
                cluster.namesrv,
                None,
            ) as consumer:
                consumers(browser, scene, consumer)
                dead_letters(browser, scene, consumer)
                consumer.finish()
            language_and_theme(browser, scene)
            lite_topics(browser, scene)
            links(browser, cluster)
            adoptions(browser, cluster)
            quotas(browser, scene)
            archive(browser, cluster, bucket)
            failover(browser)
            outage(browser, cluster)


def no_markup(browser):
    check(browser.page.locator("main img, main b").count() == 0, "text has become markup")


def empty(browser):
    for path, text in (
        ("cluster", "No problems found."),
        ("topics", "No topics yet."),
        ("consumers", "No consumer groups yet."),
        ("messages", "Enter a topic"),
        ("messages/timers", "No delayed message"),
        ("dead-letters", "No dead letters."),
        ("access", "Policies are not enforced"),
        ("topics/missing", "Not found"),
    ):
        browser.open(path)
        browser.sees(text)
        browser.shot(f"empty-{path.replace('/', '-')}")


def topics(browser, scene):
    browser.open("topics")
    browser.press("Create topic")
    browser.fill({"Name": "no spaces"})
    browser.press("Create")
    browser.sees("The request failed")
    browser.shot("topic-create")
    browser.page.keyboard.press("Escape")
    for name in ("scratch", "orders"):
        browser.open("topics")
        browser.submit("Create topic", {"Name": name, "Queues": "2"}, "Create")
        browser.sees(f"mqadmin updateTopic --clusterName=RaftCluster --topic={name}")
    browser.submit("Edit", {"Write queues": "4", "Read queues": "4"}, "Save")
    browser.main.locator("tbody tr", has_text=GROUP).nth(3).wait_for()
    browser.submit("Send message", {"Body": ORDER, "Tag": "paid", "Keys": "order-1"}, "Send")
    browser.submit("Send message", {"Body": "later", "Keys": "timer-1", "Delay": "3600"}, "Send")
    browser.row("raftmq-console")
    browser.shot("topic")
    window = ["updateTopic", "-c", CLUSTER, "-t", "scratch", "-a", "+dedup.window=120"]
    run([binaries() / "mqadmin", *window, "-n", scene.cluster.namesrv])
    browser.open("topics/scratch")
    browser.sees("Deduplication window", "120 s", "Same as the log")
    browser.submit("Edit", {"Retention": "90m"}, "Save")
    browser.sees("90m")
    scene.send("scratch", b"purged")
    browser.submit("Purge", {"Type the name": "scratch"}, "Purge")
    first = scene.call(GET_MIN_OFFSET, {"topic": "scratch", "queueId": 0})["offset"]
    check(first == "1", f"after the purge, the queue begins at {first}")
    browser.submit("Delete", {"Type the name": "scratch"}, "Delete")
    browser.row("orders")
    check([row["name"] for row in scene.api.get("topics")["rows"]] == ["orders"], "not deleted")
    browser.page.get_by_label("Search by name").fill("nothing")
    browser.sees("Nothing matches.")
    check(browser.page.url.endswith("#/topics?search=nothing"), browser.page.url)


def messages(browser, scene):
    for number in range(60):
        scene.send("orders", f"order {number}".encode(), number % 4, KEYS=f"bulk-{number}")
    scene.send("orders", b"half", TRAN_MSG="true", PGROUP="shop", KEYS="open-1")
    binary = scene.send("orders", b"\x00\x01\xfeRaft")
    scene.send("orders", MARKUP.encode(), KEYS="<b>key</b>", TAGS="<b>tag</b>")
    browser.open("messages")
    browser.fill({"Topic": "orders"})
    browser.press("Search")
    browser.row(MARKUP, "<b>key</b>", "<b>tag</b>")
    no_markup(browser)
    browser.shot("messages")
    browser.follow("Older")
    browser.row("order 0")

    browser.fill({"Key or message ID": " order-1 "})
    browser.press("Search")
    browser.page.wait_for_url(re.compile("key="))
    browser.row("order-1").get_by_role("link").click()
    browser.sees('"id": 9007199254740993,', '"note": "a, b: {c}"')
    browser.press("Text")
    browser.sees(ORDER)
    browser.open(f"messages?key={binary}")
    browser.row("(binary)").get_by_role("link").click()
    browser.sees("00 01 fe 52 61 66 74")

    browser.open("messages/tail?topic=orders")
    browser.row(MARKUP)
    scene.send("orders", b"just now")
    browser.row("just now")
    check(browser.main.get_by_text(MARKUP).count() == 1, "the tail has repeated a message")
    browser.shot("tail")
    browser.follow("Pending timers")
    browser.row("timer-1", "orders")
    browser.shot("timers")
    browser.follow("Open transactions")
    browser.row("open-1", "shop")


def consumers(browser, scene, consumer):
    scene.add_group("audit")
    scene.commit("audit", "orders", 0, 0)
    command = ["sendMessage", "-t", "orders", "-p", ORDER, "-k", "traced", "-m", "true"]
    sent = run([binaries() / "mqadmin", *command, "-n", scene.cluster.namesrv])
    check(sent.returncode == 0, sent.stdout)
    consumer.wait_for(lambda it: len(it.of("got")) == 65, 120, "all messages")
    browser.open("consumers?sort=lag")
    browser.row("audit", "Offline", "65")
    browser.row("billing", "1 online")
    browser.shot("consumers")
    browser.follow("audit")
    browser.sees("which has no connected consumer", "start its consumers")
    browser.submit("Edit settings", {"Maximum retries": "7"}, "Save")
    check(scene.api.get("consumer", name="audit")["config"]["retryMaxTimes"] == 7, "not saved")
    browser.shot("consumer-stuck")

    browser.open("consumers/billing")
    browser.row(f"{GROUP} / 3", "<b>one</b>")
    no_markup(browser)
    browser.shot("consumer")
    browser.press("Show")
    browser.sees("RebalanceService")
    browser.press("Close")

    def lag(group):
        return sum(queue["lag"] for queue in scene.api.get("consumer", name=group)["queues"])

    wait_until(lambda: lag("billing") == 0, 60, "the consumer to commit")
    browser.open("messages?topic=orders&key=traced")
    browser.row("traced").get_by_role("link").click()
    browser.row("billing", "Passed", "no failure is recorded")
    (found,) = scene.api.get("messages/search", topic="orders", key="traced")["messages"]
    browser.row("audit", "Queued" if found["queueId"] == 0 else "Unknown")
    browser.row("Stored")
    browser.row("Sent", "127.0.0.1")
    browser.shot("message")

    browser.open("consumers/audit")
    browser.press("Reset offsets")
    browser.fill({"Reset to": "The end: skip the backlog"})
    browser.press("Preview")
    browser.page.locator("dialog .stats div", has_text="to skip").get_by_text("65").wait_for()
    browser.shot("reset")
    check(lag("audit") == 65, "the preview has moved an offset")
    # It arrives after the preview, so the reset must not skip it.
    scene.send("orders", b"after the preview")
    browser.press("Reset")
    wait_until(lambda: lag("audit") == 1, 30, "the reset")


def dead_letters(browser, scene, consumer):
    for body in (FORMULA, MARKUP):
        offset_id = scene.send("refunds", body.encode(), KEYS="@key", TAGS="+tag")
        scene.give_up("billing", offset_id)
    browser.open("dead-letters")
    browser.row("billing", "2")
    browser.follow("billing")
    browser.row(MARKUP, "refunds")
    no_markup(browser)

    def export(kind):
        with browser.page.expect_download() as download:
            browser.submit("Export", {"Format": kind}, "Download")
        return download.value.path().read_text(encoding="utf-8-sig").splitlines()

    rows = list(csv.DictReader(export("CSV")))
    check([row["body"] for row in rows] == [f"'{FORMULA}", MARKUP], f"CSV: {rows}")
    live = [cell for row in rows for cell in row.values() if re.match(r"\s*[=+@-]", cell)]
    check(not live, f"live formulas: {live}")
    exact = [json.loads(line)["preview"] for line in export("JSON Lines")]
    check(exact == [FORMULA, MARKUP], f"JSON Lines: {exact}")

    browser.row(FORMULA).get_by_role("checkbox").press("Space")
    browser.submit("Resend selected (1)", {}, "Resend")
    browser.row(FORMULA, "Resent")
    browser.shot("dead-letters")
    consumer.wait_for(lambda it: FORMULA in [r["body"] for r in it.of("got")], 60, "the resend")
    check(MARKUP not in [record["body"] for record in consumer.of("got")[66:]], "both were resent")
    stored = scene.api.get("topics", search="refunds")["rows"][0]["messages"]
    check(stored == 2, "the resend went to the original topic, and so to other groups")

    offset_id = scene.send("orders", b"course", UNIQ_KEY="<b>id</b>")
    scene.give_up("audit", offset_id)
    browser.open(f"messages/{GROUP}/{int(offset_id[-16:], 16)}")
    browser.row("audit", "Dead letter", "resendDeadLetters -g audit -k '<b>id</b>'")
    browser.row("Became a dead letter", "audit")
    no_markup(browser)
    browser.shot("message-dead")
    browser.press("中文")
    browser.row("audit", "死信", "消费者已放弃该消息", "-k '<b>id</b>'")
    browser.sees("时间线", "条消息等待消费组 audit")
    browser.shot("message-dead-zh")
    browser.press("English")
    browser.open("dead-letters/audit")
    browser.submit("Resend all", {}, "Resend")
    browser.row("course", "Resent").get_by_role("link").click()
    browser.row("audit", "Retrying")


def language_and_theme(browser, scene):
    browser.open("topics")
    browser.press("中文")
    browser.press("深色")
    browser.page.reload()
    browser.sees("创建主题")
    browser.row("orders")
    scheme = browser.page.locator("html").evaluate("it => getComputedStyle(it).colorScheme")
    check(scheme == "dark", f"the color scheme is {scheme}")
    browser.shot("topics-zh-dark")
    scene.add_group("gone")
    scene.commit("gone", "refunds", 0, 0)
    browser.open("cluster")
    browser.sees("条消息等待消费组 gone", "启动其消费者")
    browser.press("浅色")
    browser.press("English")


def lite_topics(browser, scene):
    browser.open("topics")
    browser.submit("Create topic", {"Name": "chats", "Message type": "LITE"}, "Create")
    browser.sees("No lite topics yet.")
    browser.submit("Edit", {"Expiry": "90"}, "Save")
    browser.sees("+lite.topic.expiration=90")
    browser.open("consumers")
    browser.submit("Create consumer group", {"Name": "agents", "Parent topic": "chats"}, "Create")
    browser.sees("No subscribed lite topic has a backlog.", "lite.sub.model")
    for number in range(52):
        scene.send_lite("chats", f"user-{number:02}", 7 if number == 51 else 1)
    scene.subscribe("agents", "chats", MARKUP, "user-51")
    browser.follow("chats")
    browser.sees("52 in this parent", "agents")
    browser.press("Next")
    cells = browser.row("user-51", "agents", MARKUP).locator("td").all_inner_texts()
    check(cells[-1] == "7", f"the row is {cells}")
    no_markup(browser)
    browser.shot("lite-topics")
    browser.press("Previous")
    browser.row("user-00")
    browser.page.get_by_label("Search by prefix").fill(" user-5")
    browser.main.get_by_text("user-00").wait_for(state="detached")
    browser.row("user-50")
    browser.page.get_by_label("Search by prefix").fill("<b>")
    browser.sees("is not allowed")
    no_markup(browser)
    browser.open("consumers")
    browser.row("agents", "7")
    browser.follow("agents")
    browser.row("user-51", "7")
    browser.sees("no consumer is connected")
    browser.shot("lite-group")
    browser.press("中文")
    browser.sees("堆积最多的轻量主题")
    browser.press("English")
    scene.api.post("consumer/delete", name="agents")
    scene.api.post("topic/delete", name="chats")


def adoptions(browser, cluster):
    key = ["-s", "BROKER_ADOPTER", "-k", "old-a", "-n", cluster.namesrv]
    member = f"127.0.0.1:{cluster.ports.broker['n0']}"
    run([binaries() / "mqadmin", "updateKvConfig", *key, "-v", member])
    browser.open("cluster")
    browser.row("old-a", "?", "adoptBroker=true")
    run([binaries() / "mqadmin", "deleteKvConfig", *key])


def links(browser, cluster):
    link = ["-c", CLUSTER, "-l", "east", "-n", cluster.namesrv]
    update = [binaries() / "mqadmin", "updateLink", *link, "-f", cluster.namesrv, "-t"]
    run([*update, "orders=copies"])
    browser.open("cluster")
    browser.row("east", "orders=copies", "Copying")
    run([*update, "orders=copies,missing=other"])
    browser.row("east", "Failing", "the source has no topic missing")
    browser.shot("cluster-links")
    run([binaries() / "mqadmin", "deleteLink", *link])


def archive(browser, cluster, bucket):
    update = [binaries() / "mqadmin", "updateTopic", "-n", cluster.namesrv, "-c", CLUSTER]
    run([*update, "-t", "history", "-a", "+reserve.time=30d"])
    browser.open("topics/history")
    browser.row(GROUP, "30 days")
    browser.shot("topic-archive")
    browser.open("cluster")
    browser.row(GROUP, "Archiving")
    moved = bucket.rename(bucket.with_name("unmounted"))
    browser.row(GROUP, "Failing", "no such directory")
    browser.shot("cluster-archive")
    moved.rename(bucket)


def quotas(browser, scene):
    browser.open("quotas")
    browser.sees("No quotas.")
    browser.submit("Add quota", {"Subject": "Group:audit", "Receive, msg/s": "0"}, "Save")
    browser.row("Group:audit", GROUP, "Paused")
    browser.shot("quotas")
    browser.submit("Edit", {"Receive, msg/s": ""}, "Save")
    browser.sees("No quotas.")
    check(not scene.api.get("quotas")["quotas"], "the quota is still there")


def leader(browser):
    return browser.row("Leader").locator("td").first.inner_text()


def failover(browser):
    browser.open("cluster")
    first = leader(browser)
    browser.submit("Transfer leadership", {}, "Transfer")
    second = wait_until(lambda: (now := leader(browser)) != first and now, 30, "another leader")
    browser.press("Kill leader")
    began = time.monotonic()
    browser.press("Kill")
    dead = browser.row(second, "Unreachable")
    print(f"      console/pages: the kill showed after {time.monotonic() - began:.2f} s")
    figures = dead.locator("td.num").all_inner_texts()
    check(figures == ["–"] * 5, f"an unreachable member has the figures {figures}")
    third = wait_until(lambda: (now := leader(browser)) != second and now, 30, "a new leader")
    browser.sees(f"{second} became unreachable", f"{third} was elected")
    browser.shot("cluster-failover")
    browser.sees(f"{second} is back")


def outage(browser, cluster):
    for member in MEMBERS:
        cluster.kill(member)
    browser.sees(f"The status of {GROUP} is unknown", "0 / 3")
    browser.shot("failing-cluster")
    for path in ("topics", "consumers", "messages?topic=orders", "dead-letters", "access"):
        browser.open(path)
        browser.main.get_by_role("alert").get_by_text(f"{GROUP}: ").wait_for()
        browser.shot(f"failing-{path.split('?')[0]}")
    cluster.kill("namesrv")
    browser.open("cluster")
    browser.sees("The nameservers are unreachable")
