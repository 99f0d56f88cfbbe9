using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Kv.Quotas;

/// <summary>
/// At the leader site: refuses a client's write that exceeds the client's write rate or the table's size quota. Only puts and lease grants
/// are ever refused. Thread-safe.
/// </summary>
/// <remarks>See docs/design/decisions/0058.</remarks>
internal sealed class QuotaCheck(QuotaCache quotas, TableSizes sizes, WriteRates rates, TableCatalogue catalogue, Authorizer access)
{
    private long _sizeRefusals;
    private long _rateRefusals;

    public long SizeRefusals => Volatile.Read(ref _sizeRefusals);

    public long RateRefusals => Volatile.Read(ref _rateRefusals);

    /// <summary>Checks a write against the rate and size quotas. Costs only a few volatile reads if there are no quotas.</summary>
    /// <returns>The write's reservation of quota space, if any. Dispose it when the proposal has completed.</returns>
    /// <exception cref="ServerException">The write exceeds a quota.</exception>
    public ValueTask<IDisposable?> AdmitAsync(Call call, ServedTable table, TableCommand command, CallDeadline deadline)
    {
        QuotaSet all = quotas.Current;
        if (all.IsEmpty)
            return default;
        long written = WriteGrowth.Written(command, table.Group.Reader);
        if (!all.Rates.IsEmpty && (written > 0 || command is GrantLeaseCommand))
            ThrowIfTooFast(all, access.CallerOf(call).Name, written);
        if (written == 0 || all.MaxBytesOf(table.Name) is not { } maxBytes)
            return default;
        return sizes.Of(table).TryReserve(new WriteGrowth(written, written), maxBytes) is { } room
            ? new ValueTask<IDisposable?>(room)
            : AdmitNearLimitAsync(table, command, deadline);
    }

    /// <summary>
    /// The slow path for a write that appears to exceed the size quota. Runs read barriers and checks again, because this node might not
    /// have seen a recent deletion or quota increase yet.
    /// </summary>
    private async ValueTask<IDisposable?> AdmitNearLimitAsync(ServedTable table, TableCommand command, CallDeadline deadline)
    {
        await table.Group.BarrierBeforeWriteAsync(deadline);
        WriteGrowth growth = WriteGrowth.Of(command, table.Group.Reader);
        if (growth.Added == 0)
            return null;
        await catalogue.Group.BarrierBeforeWriteAsync(deadline);
        if (quotas.Current.MaxBytesOf(table.Name) is not { } maxBytes)
            return null;
        if (sizes.Of(table).TryReserve(growth, maxBytes) is { } room)
            return room;
        throw Full("the write", "delete keys", table.Name, maxBytes);
    }

    /// <summary>Checks the size of a table's whole new content, as <see cref="SizeCounter"/> counts it.</summary>
    /// <exception cref="ServerException">The content exceeds the table's quota.</exception>
    public void ThrowIfTooLarge(string table, long bytes)
    {
        if (quotas.Current.MaxBytesOf(table) is { } maxBytes && bytes > maxBytes)
            throw Full("the new content", "import less", table, maxBytes);
    }

    /// <summary>Charges one write to the caller's write rate.</summary>
    /// <returns>Zero if the write is accepted. Otherwise, how long to wait before the next attempt.</returns>
    public TimeSpan TakeRate(Call call, long bytes) => TakeRate(quotas.Current, access.CallerOf(call).Name, bytes);

    private TimeSpan TakeRate(QuotaSet all, string who, long bytes) =>
        all.Rates.TryGetValue(who, out RateRecord? rate) || all.Rates.TryGetValue(AccessRule.Everybody, out rate)
            ? rates.Take(who, rate, bytes)
            : TimeSpan.Zero;

    private ServerException Full(string subject, string remedy, string table, long maxBytes)
    {
        Interlocked.Increment(ref _sizeRefusals);
        return new ServerException(
            ErrorKind.TableFull,
            $"{subject} does not fit into the quota of table '{table}' ({maxBytes} bytes); {remedy}, or ask an administrator to "
            + $"raise the quota with `regatta limit set table-size {StagedName.TableOf(table)} SIZE`",
            WriteOutcome.NotApplied);
    }

    private void ThrowIfTooFast(QuotaSet all, string who, long bytes)
    {
        TimeSpan wait = TakeRate(all, who, bytes);
        if (wait == TimeSpan.Zero)
            return;
        Interlocked.Increment(ref _rateRefusals);
        throw new ServerException(
            ErrorKind.Overloaded,
            $"{(who.Length > 0 ? $"'{who}' has exceeded its" : "anonymous clients have exceeded their")} write rate limit; wait "
                + $"{(long)wait.TotalMilliseconds} ms, or ask an administrator to raise the limit with `regatta limit set write-rate`",
            WriteOutcome.NotApplied);
    }
}
