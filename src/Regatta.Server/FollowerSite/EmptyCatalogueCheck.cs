using Regatta.Replication.Pull;

namespace Regatta.Server.FollowerSite;

/// <summary>
/// At a new follower site: finds out whether the catalogue (the replicated list of tables) is empty because the leader site's is empty, or
/// because it has not been replicated yet. Both have revision 0, so this polls the leader site until the first revision has arrived.
/// Thread-safe.
/// </summary>
/// <param name="revision">Returns the catalogue's revision on this node.</param>
internal sealed class EmptyCatalogueCheck(ILeaderSite leader, Func<long> revision, TimeProvider time)
{
    private static readonly TimeSpan AskAgain = TimeSpan.FromMilliseconds(500);

    private volatile bool _isEmpty;

    /// <summary>In its last answer the leader site had neither tables nor access rules.</summary>
    public bool IsEmpty => _isEmpty;

    public async Task RunAsync(CancellationToken cancellationToken)
    {
        try
        {
            while (revision() == 0)
            {
                _isEmpty = await HasNoneAsync(cancellationToken);
                await Task.Delay(AskAgain, time, cancellationToken);
            }
        }
        catch (Exception e) when (e is OperationCanceledException or ObjectDisposedException)
        {
            // The node stops.
        }
    }

    private async Task<bool> HasNoneAsync(CancellationToken cancellationToken)
    {
        try
        {
            return (await leader.TablesAsync(cancellationToken)).IsCatalogueEmpty;
        }
        catch (LeaderSiteException)
        {
            // The last answer may be out of date.
            return false;
        }
    }
}
