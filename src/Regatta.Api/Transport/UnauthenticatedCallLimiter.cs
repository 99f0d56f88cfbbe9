using Microsoft.AspNetCore.Http;

namespace Regatta.Api.Transport;

/// <summary>
/// Limits the pending calls of strangers at a port. One too many aborts the oldest. Refusing the newest would let an attacker block health
/// checks, joins and sign-ins with calls that never end. Thread-safe.
/// </summary>
internal sealed class UnauthenticatedCallLimiter(long maxCalls)
{
    private readonly LinkedList<HttpContext> _pendingCalls = [];

    public async Task TrackAsync(HttpContext http, Task call)
    {
        LinkedListNode<HttpContext> entry = new(http);
        try
        {
            Add(entry);
            await call;
        }
        finally
        {
            lock (_pendingCalls)
                entry.List?.Remove(entry);
        }
    }

    private void Add(LinkedListNode<HttpContext> entry)
    {
        lock (_pendingCalls)
        {
            _pendingCalls.AddLast(entry);
            if (_pendingCalls.Count <= maxCalls)
                return;
            HttpContext oldest = _pendingCalls.First!.Value;
            _pendingCalls.RemoveFirst();
            // Abort under the lock: once a call has ended, the web server reuses its context for another.
            oldest.Abort();
        }
    }
}
