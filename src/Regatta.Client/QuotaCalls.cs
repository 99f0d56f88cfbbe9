using Regatta.Protocol.V1Ext;

namespace Regatta.Client;

/// <summary>
/// Client for the Quotas service: limits the size of tables and the write rate of identities. Throws the same exceptions as
/// <see cref="KeyValueCalls"/>.
/// </summary>
public sealed class QuotaCalls
{
    private readonly FailoverCallRunner _runner;

    internal QuotaCalls(FailoverCallRunner runner) => _runner = runner;

    /// <summary>Replaces a table's size quota; a size of 0 removes it.</summary>
    public Task<QuotaChanged> SetSizeAsync(SizeQuota quota, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Quotas.QuotasClient(invoker).SetSizeAsync(quota, options), token);

    /// <summary>Sets an identity's write rate limit. To remove the limit, pass 0 for both writes and bytes per second.</summary>
    public Task<QuotaChanged> SetRateAsync(WriteRate rate, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Quotas.QuotasClient(invoker).SetRateAsync(rate, options), token);

    /// <summary>Lists the quotas that the caller has permission to see, sorted by name.</summary>
    public Task<QuotaList> ListAsync(CancellationToken token) =>
        _runner.ReadAsync((invoker, options) => new Quotas.QuotasClient(invoker).ListAsync(new(), options), token);

    /// <summary>Returns the tables that already use more than the quota which these changes would give them. Changes nothing.</summary>
    internal async Task<IReadOnlyList<SizeQuota>> FindExceededAsync(IEnumerable<SizeQuota> changes, CancellationToken token)
    {
        ListQuotasRequest request = new() { Changes = { changes } };
        QuotaList reply = await _runner.ReadAsync((invoker, options) => new Quotas.QuotasClient(invoker).ListAsync(request, options), token)
            .ConfigureAwait(false);
        return reply.Exceeded;
    }
}
