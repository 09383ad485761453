"""RocketMQ's cluster with its proxy, which serves gRPC."""

import json
import os
import signal
import subprocess

from .clusters import CLUSTER, MEMBERS, StockCluster
from .java import Jars
from .paths import SERVER_VERSION
from .process import check, wait_until

PROXY = "proxy"
JARS = Jars(f"proxy-{SERVER_VERSION}")


class ProxiedCluster(StockCluster):
    """Adds a proxy in cluster mode at `grpc`. Local mode would move it with each failover."""

    proxy_memory = os.environ.get("STOCK_PROXY_MEMORY", "-Xms256m -Xmx512m").split()

    def start(self) -> None:
        JARS.fetch()
        self._start_brokers()
        if not self.pid(PROXY):
            self._start_proxy()

    def _start_brokers(self) -> None:
        super().start()

    def stop(self) -> None:
        # It stores nothing, and its shutdown waits 30 s for open streams.
        self._signal(PROXY, signal.SIGKILL)
        super().stop()

    def _start_proxy(self) -> None:
        config = self.folder / "conf" / "proxy.json"
        settings = {
            "rocketMQClusterName": CLUSTER,
            "namesrvAddr": self.namesrv,
            "grpcServerPort": self.ports.grpc,
            "remotingListenPort": self.ports.grpc + 1,
            # Until this heartbeat, brokers count transaction checks that reach nobody.
            "transactionHeartbeatPeriodSecond": 1,
        }
        config.write_text(json.dumps(settings), encoding="utf-8")
        home, log = self.folder / "proxy.home", self.folder / "logs" / "proxy.out"
        options = (*self.proxy_memory, *self.jvm_options, f"-Drocketmq.home.dir={home}")
        main = "org.apache.rocketmq.proxy.ProxyStartup"
        command = JARS.command(main, ["-pc", config], home, None, options)
        with log.open("w", encoding="utf-8") as out:
            process = subprocess.Popen(
                [str(part) for part in command],
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=subprocess.STDOUT,
                start_new_session=True,
                env={**os.environ, "ROCKETMQ_HOME": str(home)},
            )
        self._pid_file(PROXY).write_text(str(process.pid), encoding="utf-8")

        def started() -> bool:
            check(process.poll() is None, f"RocketMQ's proxy has exited; see {log}")
            return "startup successfully" in log.read_text(encoding="utf-8", errors="replace")

        wait_until(started, 180, f"RocketMQ's proxy to start (log: {log})")


class ProxiedBroker(ProxiedCluster):
    """One plain broker with light message queues, on which RocketMQ builds lite topics."""

    members = MEMBERS[:1]

    def _start_brokers(self) -> None:
        self.settings += ("enableDLegerCommitLog=false", "brokerId=0")
        self.settings += ("enableLmq=true", "enableMultiDispatch=true")
        self.jars.fetch()
        for name in ("namesrv", *self.members):
            self.start_one(name)
        # The proxy exits if it finds no route, and the broker can register seconds after its boot.
        wait_until(self.leader, 60, f"RocketMQ's broker to be registered at {self.namesrv}")
