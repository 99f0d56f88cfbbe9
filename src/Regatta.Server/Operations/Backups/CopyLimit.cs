namespace Regatta.Server.Operations.Backups;

/// <summary>
/// Limits the table snapshots that clients hold open for backups, in total and per client, so that a slow client cannot block the others.
/// Scheduled backups do not count. Thread-safe.
/// </summary>
internal sealed class CopyLimit
{
    private const int MostOfClient = 4;
    private const int Most = 16;

    private readonly Lock _gate = new();
    private readonly List<string> _clients = [];

    /// <summary>Runs <paramref name="copy"/>, and counts it as one of the client's running backups until it completes.</summary>
    /// <exception cref="ServerException">The client or this node already has the maximum number of backups running.</exception>
    public async Task RunAsync(string client, Func<Task> copy)
    {
        lock (_gate)
        {
            if (_clients.Count(other => other == client) >= MostOfClient)
                throw new ServerException(
                    ErrorKind.ResourceExhausted,
                    $"cannot start another backup: you have {MostOfClient} table backups running on this node, "
                    + "which is the limit per client; wait for one to finish");
            if (_clients.Count >= Most)
                throw new ServerException(
                    ErrorKind.ResourceExhausted,
                    $"cannot start another backup: {Most} table backups are running on this node, which is the limit; try again later");
            _clients.Add(client);
        }

        try
        {
            await copy();
        }
        finally
        {
            lock (_gate)
                _clients.Remove(client);
        }
    }
}
