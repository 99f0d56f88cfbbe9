using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Kv;

/// <summary>At the leader site: limits how much and how fast clients write. Implementations are thread-safe.</summary>
internal interface IWriteLimiter
{
    /// <summary>The last check before a write is proposed. It must not allocate or wait if no limit applies.</summary>
    /// <returns>The space reserved for the write, if any. Dispose it when the proposal has completed.</returns>
    /// <exception cref="ServerException">The write exceeds a limit.</exception>
    ValueTask<IDisposable?> AdmitAsync(Call call, ServedTable table, TableCommand command, CallDeadline deadline);

    /// <summary>Checks the size in bytes of a table's whole new content.</summary>
    /// <exception cref="ServerException">The content is too large for the table.</exception>
    void ThrowIfTooLarge(string table, long bytes);

    /// <summary>Counts a part of an upload against the caller's write rate.</summary>
    /// <returns>Zero if the part is accepted. Otherwise, how long to wait before the next attempt.</returns>
    TimeSpan ChargeRate(Call call, long bytes);
}

/// <summary>Admits every write.</summary>
internal sealed class NoWriteLimiter : IWriteLimiter
{
    public ValueTask<IDisposable?> AdmitAsync(Call call, ServedTable table, TableCommand command, CallDeadline deadline) => default;

    public void ThrowIfTooLarge(string table, long bytes)
    {
    }

    public TimeSpan ChargeRate(Call call, long bytes) => TimeSpan.Zero;
}
