using System.Net;

namespace Regatta.Security.Connections;

/// <summary>
/// Resolves host names. A lookup goes on after its caller has given up, and the next caller gets its result. So a slow resolver, such as
/// one whose first name server is dead, delays a connection but does not prevent it. Thread-safe.
/// </summary>
internal sealed class HostNameResolver(Func<string, Task<IPAddress[]>> resolve, TimeProvider time)
{
    private static readonly TimeSpan MaxUnclaimedLookupAge = TimeSpan.FromMinutes(1);

    // The lookups whose result no caller has received yet.
    private readonly Dictionary<string, (Task<IPAddress[]> Result, long StartedAt)> _unclaimedLookups = [];

    public static HostNameResolver Default { get; } = new(Dns.GetHostAddressesAsync, TimeProvider.System);

    /// <returns>The addresses in the resolver's order, except that IPv6 and IPv4 alternate (RFC 8305, section 4).</returns>
    public async Task<IPAddress[]> ResolveAsync(string host, CancellationToken token)
    {
        if (IPAddress.TryParse(host, out IPAddress? literal))
            return [literal.IsIPv4MappedToIPv6 ? literal.MapToIPv4() : literal];
        (Task<IPAddress[]> Result, long StartedAt) lookup;
        lock (_unclaimedLookups)
        {
            if (!_unclaimedLookups.TryGetValue(host, out lookup) || lookup.Result.IsFaulted
                || time.GetElapsedTime(lookup.StartedAt) > MaxUnclaimedLookupAge)
                _unclaimedLookups[host] = lookup = (resolve(host), time.GetTimestamp());
        }

        await ((Task)lookup.Result).WaitAsync(token).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        token.ThrowIfCancellationRequested();
        lock (_unclaimedLookups)
            _unclaimedLookups.Remove(host);
        return
        [
            .. (await lookup.Result.ConfigureAwait(false)).Distinct().GroupBy(static address => address.AddressFamily)
                .SelectMany(Enumerable.Index).OrderBy(static entry => entry.Index).Select(static entry => entry.Item),
        ];
    }
}
