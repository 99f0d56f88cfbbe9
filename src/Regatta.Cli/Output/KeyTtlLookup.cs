using Grpc.Core;
using Regatta.Client;
using Regatta.Protocol.Mvcc;

namespace Regatta.Cli.Output;

/// <summary>Asks for the time that the keys of one page have left, with one call for each lease.</summary>
internal sealed class KeyTtlLookup(RegattaClient client, string table)
{
    private const int MaxConcurrentCalls = 64;

    private readonly Dictionary<long, long> _secondsByLease = [];

    public async Task LoadAsync(IEnumerable<KeyValue> page, CancellationToken token)
    {
        _secondsByLease.Clear();
        IEnumerable<long> leases = page.Select(static pair => pair.Lease).Where(static lease => lease != 0).Distinct();
        foreach (long[] chunk in leases.Chunk(MaxConcurrentCalls))
        {
            long[] seconds = await Task.WhenAll(chunk.Select(lease => GetSecondsAsync(lease, token)));
            foreach ((long lease, long left) in chunk.Zip(seconds))
                _secondsByLease.Add(lease, left);
        }
    }

    /// <returns>Null if the key never expires.</returns>
    public long? SecondsOf(KeyValue pair) => pair.Lease == 0 ? null : _secondsByLease[pair.Lease];

    public string Describe(KeyValue pair) => SecondsOf(pair) is { } seconds ? $"{seconds}s" : "-";

    private async Task<long> GetSecondsAsync(long lease, CancellationToken token)
    {
        try
        {
            return (await client.Leases.GetAsync(table, lease, token)).LeftSeconds;
        }
        catch (RpcException e) when (e.StatusCode == StatusCode.NotFound)
        {
            // The lease has ended since the key was read.
            return 0;
        }
    }
}
