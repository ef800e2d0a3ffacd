class KlammError(Exception):
    """The cluster failed to start, has exited, or did not reach the requested state."""


class RequestError(KlammError):
    """The control API rejected a request. `status` is the HTTP status code."""

    def __init__(self, message: str, status: int) -> None:
        super().__init__(message, status)
        self.status = status

    def __str__(self) -> str:
        return str(self.args[0])
