using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv;

namespace Regatta.Server.Features.Quotas;

/// <summary>
/// At the leader site: refuses a client's write that exceeds the client's write rate or the table's size quota. Only puts and lease grants
/// are ever refused. Thread-safe.
/// </summary>
/// <remarks>See docs/design/limits.md#quotas.</remarks>
internal sealed class QuotaCheck(
    QuotaCache quotas, TableSizeMonitor sizes, WriteRateLimiter rates, TableCatalogue catalogue, Authorizer access) : IWriteLimiter
{
    private long _sizeRefusalCount;
    private long _rateRefusalCount;

    public long SizeRefusalCount => Volatile.Read(ref _sizeRefusalCount);

    public long RateRefusalCount => Volatile.Read(ref _rateRefusalCount);

    /// <summary>Costs only a few volatile reads if there are no quotas.</summary>
    /// <returns>The write's reservation of quota space, if any. Dispose it when the proposal has completed.</returns>
    /// <exception cref="ServerException">The write exceeds a quota.</exception>
    public ValueTask<IDisposable?> AdmitAsync(Call call, ServedTable table, TableCommand command, CallDeadline deadline)
    {
        QuotaSet quotaSet = quotas.Current;
        if (quotaSet.IsEmpty)
            return default;
        long writtenBytes = WriteGrowth.WrittenBytes(command, table.Group.Reader);
        bool countsAgainstRate = writtenBytes > 0 || command is GrantLeaseCommand;
        // A dry run must not use up the rate that the real write needs.
        if (!quotaSet.Rates.IsEmpty && !call.IsDryRun && countsAgainstRate)
            ThrowIfRateExceeded(quotaSet, access.GetCaller(call).Name, writtenBytes);
        if (writtenBytes == 0 || quotaSet.MaxBytesOf(table.Name) is not { } maxBytes)
            return default;
        if (sizes.GetOrStart(table).TryReserve(new WriteGrowth(writtenBytes, writtenBytes), maxBytes) is { } reservation)
            return new ValueTask<IDisposable?>(reservation);
        return AdmitNearLimitAsync(table, command, deadline);
    }

    /// <summary>Checks again after read barriers, because this node might have missed a recent deletion or quota increase.</summary>
    private async ValueTask<IDisposable?> AdmitNearLimitAsync(ServedTable table, TableCommand command, CallDeadline deadline)
    {
        await table.Group.BarrierBeforeWriteAsync(deadline);
        WriteGrowth growth = WriteGrowth.Estimate(command, table.Group.Reader);
        if (growth.AddedBytes == 0)
            return null;
        await catalogue.Group.BarrierBeforeWriteAsync(deadline);
        if (quotas.Current.MaxBytesOf(table.Name) is not { } maxBytes)
            return null;
        if (sizes.GetOrStart(table).TryReserve(growth, maxBytes) is { } reservation)
            return reservation;
        throw TableFullError("the write", "delete keys", table.Name, maxBytes);
    }

    /// <summary>Checks the size of a table's whole new content, as <see cref="TableSizeCounter"/> counts it.</summary>
    /// <exception cref="ServerException">The content exceeds the table's quota.</exception>
    public void ThrowIfTooLarge(string table, long bytes)
    {
        if (quotas.Current.MaxBytesOf(table) is { } maxBytes && bytes > maxBytes)
            throw TableFullError("the new content", "import less", table, maxBytes);
    }

    /// <returns>Zero if the write is accepted. Otherwise, how long to wait before the next attempt.</returns>
    public TimeSpan ChargeRate(Call call, long bytes) => ChargeRate(quotas.Current, access.GetCaller(call).Name, bytes);

    private TimeSpan ChargeRate(QuotaSet quotaSet, string identity, long bytes) =>
        quotaSet.FindRate(identity) is { } rate ? rates.Charge(identity, rate, bytes) : TimeSpan.Zero;

    private ServerException TableFullError(string subject, string remedy, string table, long maxBytes)
    {
        Interlocked.Increment(ref _sizeRefusalCount);
        return new ServerException(
            ErrorKind.TableFull,
            $"{subject} does not fit into the quota of table '{table}' ({maxBytes} bytes); {remedy}, or ask an administrator to "
            + $"raise the quota with `regatta limit set table-size {StagedTableNames.TableOf(table)} SIZE`",
            WriteOutcome.NotApplied);
    }

    private void ThrowIfRateExceeded(QuotaSet quotaSet, string identity, long bytes)
    {
        TimeSpan retryDelay = ChargeRate(quotaSet, identity, bytes);
        if (retryDelay == TimeSpan.Zero)
            return;
        Interlocked.Increment(ref _rateRefusalCount);
        string subject = identity.Length > 0 ? $"'{identity}' has exceeded its" : "anonymous clients have exceeded their";
        throw new ServerException(
            ErrorKind.Overloaded,
            $"{subject} write rate limit; wait {(long)retryDelay.TotalMilliseconds} ms, "
                + "or ask an administrator to raise the limit with `regatta limit set write-rate`",
            WriteOutcome.NotApplied);
    }
}
