"""RocketMQ in Controller mode."""

from pathlib import Path

from . import remoting
from .clusters import MEMBERS, StockCluster
from .process import wait_until


class ControllerCluster(StockCluster):
    """A nameserver with an embedded controller, and two brokers that it makes master and slave."""

    members = MEMBERS[:2]

    def start(self) -> None:
        self.jars.fetch()
        for name in ("namesrv", *self.members):
            self.start_one(name)

        def replicates() -> bool:
            registered = remoting.members(self.namesrv, self.broker_name)
            return 0 in registered and len(registered) == len(self.members)

        wait_until(replicates, 90, "the controller to assign a master and a slave")

    def _conf(self, name: str) -> Path:
        controller = f"127.0.0.1:{self.ports.peer['n0']}"
        lines = [
            "enableDLegerCommitLog=false",
            "enableControllerMode=true",
            f"controllerAddr={controller}",
            "brokerId=-1",
            "brokerRole=SLAVE",
            "allAckInSyncStateSet=true",
        ]
        if name == "namesrv":
            lines = [
                "enableControllerInNamesrv=true",
                "controllerDLegerGroup=controllers",
                f"controllerDLegerPeers=n0-{controller}",
                "controllerDLegerSelfId=n0",
                f"controllerStorePath={self.folder / 'controller'}",
                f"mappedFileSize={16 << 20}",
            ]
        config = super()._conf(name)
        with config.open("a", encoding="utf-8") as file:
            file.writelines(f"{line}\n" for line in lines)
        return config
