using Regatta.Protocol.Channels;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Lifecycle;

/// <summary>A call's handle on the freeze of its tables. Disposing ends a freeze that the call began. Thread-safe.</summary>
/// <param name="id">0 if the call found no table to freeze.</param>
/// <param name="end">Can be called more than once.</param>
internal sealed class TableFreeze(long id, Func<Task> end, TableFreezes freezes, TimeProvider time) : IAsyncDisposable
{
    /// <summary>How long a table stays frozen while its upload makes no progress.</summary>
    public static readonly TimeSpan MaxUploadPause = TimeSpan.FromMinutes(2);

    private static readonly ServerError EndedError = new(
        ErrorKind.Aborted,
        "the table accepts writes again, because the command has paused for too long, its node was cut off, or a site was promoted; "
            + "nothing was replaced. Run the command again");

    public long Id => id;

    /// <summary>Checks this node's catalogue. The switch checks again, atomically.</summary>
    /// <exception cref="ServerException">Clients may have written to the table since the freeze began.</exception>
    public void ThrowIfEnded()
    {
        if (id != 0 && freezes.Find(id) is null)
            throw EndedError.ToException(WriteOutcome.NotApplied);
    }

    /// <inheritdoc cref="ThrowIfEnded"/>
    public void ThrowUnlessCovers(CatalogueTable? existing)
    {
        ThrowIfEnded();
        if (existing is not null && freezes.Find(id)?.Groups.Contains(existing.GroupId) != true)
            throw PrefilledTableCreator.ConcurrentChangeError.ToException(WriteOutcome.NotApplied);
    }

    /// <summary>Awaits the next part of an upload, and ends the freeze if that takes too long.</summary>
    public Task<T> AwaitClientAsync<T>(Task<T> message) => AwaitClientAsync(message, MaxUploadPause);

    /// <summary>Awaits a message of the client, and ends the freeze if that takes longer than the limit.</summary>
    public async Task<T> AwaitClientAsync<T>(Task<T> message, TimeSpan limit)
    {
        Task arrived = message.WaitAsync(limit, time, CancellationToken.None);
        await arrived.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        if (!message.IsCompleted)
            await end();
        return await message;
    }

    public async ValueTask DisposeAsync() => await end();
}
