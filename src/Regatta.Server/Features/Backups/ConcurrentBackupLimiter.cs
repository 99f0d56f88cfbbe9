namespace Regatta.Server.Features.Backups;

/// <summary>
/// Limits the table snapshots that clients hold open for backups, in total and per client, so that a slow client cannot block the others.
/// Scheduled backups do not count. Thread-safe.
/// </summary>
internal sealed class ConcurrentBackupLimiter
{
    private const int MaxPerClient = 4;
    private const int MaxTotal = 16;

    private readonly Lock _gate = new();
    private readonly List<string> _activeClients = [];

    /// <exception cref="ServerException">The client or this node already has the maximum number of backups running.</exception>
    public async Task RunAsync(string client, Func<Task> copy)
    {
        lock (_gate)
        {
            if (_activeClients.Count(other => other == client) >= MaxPerClient)
                throw new ServerException(
                    ErrorKind.ResourceExhausted,
                    $"cannot start another backup: you have {MaxPerClient} table backups running on this node, "
                    + "which is the limit per client; wait for one to finish");
            if (_activeClients.Count >= MaxTotal)
                throw new ServerException(
                    ErrorKind.ResourceExhausted,
                    $"cannot start another backup: {MaxTotal} table backups are running on this node, which is the limit; try again later");
            _activeClients.Add(client);
        }

        try
        {
            await copy();
        }
        finally
        {
            lock (_gate)
                _activeClients.Remove(client);
        }
    }
}
