using System.Net;

namespace Regatta.Security.Connections;

/// <summary>
/// Resolves host names. A slow answer is reused while the next lookup runs in the background. So a slow resolver, such as one whose first
/// name server is dead, delays one attempt to connect, and not those that follow it. A fast answer is never reused. Thread-safe.
/// </summary>
internal sealed class HostNameResolver(Func<string, Task<IPAddress[]>> resolve, TimeProvider time)
{
    private static readonly TimeSpan SlowThreshold = TimeSpan.FromMilliseconds(250);
    private static readonly TimeSpan MaxAnswerAge = TimeSpan.FromMinutes(1);

    private readonly Lock _gate = new();
    private readonly Dictionary<string, Task<IPAddress[]>> _runningLookups = [];

    // Has a host only if its latest finished lookup was slow, and succeeded.
    private readonly Dictionary<string, (IPAddress[] Addresses, long ReceivedAt)> _slowAnswers = [];

    public static HostNameResolver Default { get; } = new(Dns.GetHostAddressesAsync, TimeProvider.System);

    /// <summary>Enough for a lookup whose first name server is dead. A resolver asks the second one after five seconds.</summary>
    public static TimeSpan SlowLookupTimeout { get; } = TimeSpan.FromSeconds(8);

    /// <summary>A lookup cannot be cancelled: it goes on for the next caller if this one stops waiting.</summary>
    /// <returns>The addresses in the resolver's order, except that IPv6 and IPv4 alternate (RFC 8305, section 4).</returns>
    /// <exception cref="System.Net.Sockets.SocketException">The name is unknown, or no name server has answered.</exception>
    public Task<IPAddress[]> ResolveAsync(string host)
    {
        if (IPAddress.TryParse(host, out IPAddress? literal))
            return Task.FromResult<IPAddress[]>([literal.IsIPv4MappedToIPv6 ? literal.MapToIPv4() : literal]);
        lock (_gate)
        {
            Task<IPAddress[]> lookup = _runningLookups.GetValueOrDefault(host) ?? LookUpAsync(host);
            if (lookup.IsCompleted)
                return lookup;
            _runningLookups[host] = lookup;
            if (_slowAnswers.TryGetValue(host, out var answer) && !IsExpired(answer.ReceivedAt))
                return Task.FromResult(answer.Addresses);
            return lookup;
        }
    }

    private static IPAddress[] AlternateFamilies(IPAddress[] addresses) =>
    [
        .. addresses.Distinct().GroupBy(static address => address.AddressFamily)
            .SelectMany(Enumerable.Index).OrderBy(static entry => entry.Index).Select(static entry => entry.Item),
    ];

    private bool IsExpired(long receivedAt) => time.GetElapsedTime(receivedAt) > MaxAnswerAge;

    private async Task<IPAddress[]> LookUpAsync(string host)
    {
        long startedAt = time.GetTimestamp();
        IPAddress[]? addresses = null;
        try
        {
            addresses = AlternateFamilies(await resolve(host).ConfigureAwait(false));
            return addresses;
        }
        finally
        {
            EndLookup(host, slowAnswer: time.GetElapsedTime(startedAt) >= SlowThreshold ? addresses : null);
        }
    }

    private void EndLookup(string host, IPAddress[]? slowAnswer)
    {
        lock (_gate)
        {
            _runningLookups.Remove(host);
            foreach ((string name, (_, long receivedAt)) in _slowAnswers)
            {
                if (name == host || IsExpired(receivedAt))
                    _slowAnswers.Remove(name);
            }

            if (slowAnswer is not null)
                _slowAnswers[host] = (slowAnswer, time.GetTimestamp());
        }
    }
}
