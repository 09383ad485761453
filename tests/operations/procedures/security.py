"""Brokers with access control, whose nameserver has none, as in every RocketMQ cluster."""

import json

from .. import remoting
from ..ledger import Kind
from ..remoting import LOGIN, Connections
from ..sites import Inapplicable
from ..world import World
from .registry import Role, procedure, topics

_PUT_KV_CONFIG, _GET_KV_CONFIG = 100, 101


@procedure(Role.SETUP)
def secure(world: World) -> None:
    if world.clusters:
        raise Inapplicable("a cluster has been installed")
    user = {"username": LOGIN.user, "password": LOGIN.password}
    credentials = {"accessKey": LOGIN.user, "secretKey": LOGIN.password}
    world.keys |= {
        "authenticationEnabled": "true",
        "authorizationEnabled": "true",
        "initAuthenticationUser": json.dumps(user),
        "innerClientAuthenticationCredentials": json.dumps(credentials),
    }


@procedure(Role.EVENT, "secure", topic=topics)
def intrude(world: World, topic: str) -> None:
    """A client without credentials tries the brokers, and writes to the nameserver's KV config."""
    tried, stranger = world.topic(topic), Connections(signs=False)
    cluster, nameserver = tried.cluster, tried.cluster.nameserver.address
    if "authenticationEnabled" not in cluster.keys:
        raise Inapplicable("there is no access control")
    for queue in tried.route(remoting.READABLE):
        pulled = stranger.pull(queue, tried.name, "stranger", 0)
        if stranger.send(queue, tried.name, b"forged", {}) or pulled and pulled.body:
            world.ledger.flag(Kind.INTRUDED, topic, f"{queue.broker} serves it without a user")
    for name in cluster.groups:
        bound = stranger.call(nameserver, _GET_KV_CONFIG, namespace="BROKER_LOG_ID", key=name)
        if bound and bound.code == remoting.SUCCESS:
            # Release 0.10.0 took this record for the progress of another history.
            record = {"namespace": "BROKER_LOG_PROGRESS", "key": name}
            value = f"{bound.fields['value']}:9:9:9:9"
            stranger.call(nameserver, _PUT_KV_CONFIG, b"", value=value, **record)
    stranger.close()
    # A new leader reads from the nameserver at once.
    for group in cluster.running():
        group.kill()
        group.start()
