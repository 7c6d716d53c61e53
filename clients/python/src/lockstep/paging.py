"""Lists that come in pages.

Invariant: iterating never ends at the end of a page, which would look like the end of the list.
"""

import functools
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from dataclasses import dataclass
from typing import Any

from lockstep import background
from lockstep.arguments import WrongTypeError

__all__ = ["Page", "paged"]


@dataclass(frozen=True)
class Page[T]:
    """Part of a list. Iterate over it to get its items and those of all later pages; with asyncio, by `async for`."""

    items: list[T]
    next_page_token: str
    """Empty on the last page."""

    def __iter__(self) -> Iterator[T]:
        """Fetch later pages as they are needed."""
        if not vars(self).get("_is_blocking", True):
            raise WrongTypeError("lockstep.aio has to await the next page: use `async for`, or `.items` for this one")
        page = self
        yield from page.items
        while page.next_page_token:
            page = background.wait_for(page._next())
            yield from page.items

    async def __aiter__(self) -> AsyncIterator[T]:
        """Fetch later pages as they are needed."""
        page = self
        while True:
            for item in page.items:
                yield item
            if not page.next_page_token:
                return
            page = await page._next()

    def __reduce__(self) -> tuple[Any, ...]:
        """Copy only the fields: a client cannot be pickled."""
        return type(self), (self.items, self.next_page_token)

    async def _next(self) -> Page[T]:
        if (fetch := vars(self).get("_fetch")) is None:
            raise WrongTypeError("a copy of a page has no client: pass its next_page_token to one")
        page: Page[T] = await fetch(page_token=self.next_page_token)
        return page


def paged[**P, T](method: Callable[P, Coroutine[Any, Any, Page[T]]]) -> Callable[P, Coroutine[Any, Any, Page[T]]]:
    """Let the pages of a method with a `page_token` fetch their successors."""

    @functools.wraps(method)
    async def fetch(*args: P.args, **kwargs: P.kwargs) -> Page[T]:
        page = await method(*args, **kwargs)
        # Not fields, so that `asdict` and comparisons see only data.
        vars(page).update(_fetch=functools.partial(fetch, *args, **kwargs), _is_blocking=background.is_loop_thread())
        return page

    return fetch
