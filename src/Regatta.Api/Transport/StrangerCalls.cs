using Microsoft.AspNetCore.Http;

namespace Regatta.Api.Transport;

/// <summary>
/// Limits the pending calls of strangers at a port. One too many aborts the oldest. Refusing the newest would let an attacker block health
/// checks, joins and sign-ins with calls that never end. Thread-safe.
/// </summary>
internal sealed class StrangerCalls(long most)
{
    private readonly LinkedList<HttpContext> _calls = [];

    /// <summary>Counts a call until it has ended.</summary>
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
            lock (_calls)
                entry.List?.Remove(entry);
        }
    }

    private void Add(LinkedListNode<HttpContext> entry)
    {
        lock (_calls)
        {
            _calls.AddLast(entry);
            if (_calls.Count <= most)
                return;
            HttpContext oldest = _calls.First!.Value;
            _calls.RemoveFirst();
            // Abort under the lock: once a call has ended, the web server reuses its context for another.
            oldest.Abort();
        }
    }
}
