"""A client of the console's JSON API."""

import json
import urllib.error
import urllib.parse
import urllib.request
from typing import Any

from ..process import check


class Api:
    """Keeps its login cookie."""

    def __init__(self, url: str) -> None:
        self.url = url
        handlers = urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor()
        self._opener = urllib.request.build_opener(*handlers)

    def raw(self, route: str, body: object = None, **headers: str) -> tuple[int, bytes]:
        """Status and body. With a `body` it is a POST."""
        data = None if body is None else json.dumps(body).encode()
        headers = {"Content-Type": "application/json", **headers}
        request = urllib.request.Request(f"{self.url}api/{route}", data, headers)
        try:
            with self._opener.open(request, timeout=60) as response:
                return response.status, response.read()
        except urllib.error.HTTPError as error:
            return error.code, error.read()

    def get(self, route: str, **params: object) -> Any:
        return self._result(f"{route}?{urllib.parse.urlencode(params)}", None)

    def post(self, route: str, **body: object) -> Any:
        return self._result(route, body)

    def rejects(self, status: int, text: str, route: str, body: object = None, **more: str) -> None:
        got, response = self.raw(route, body, **more)
        check(got == status and text in response.decode(), f"{route}: {got} {response!r}")

    def _result(self, route: str, body: object) -> Any:
        status, response = self.raw(route, body)
        check(status == 200, f"{route}: {status} {response!r}")
        return json.loads(response)
