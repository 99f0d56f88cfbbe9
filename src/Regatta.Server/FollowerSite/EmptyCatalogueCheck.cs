using Regatta.Replication.Pull;

namespace Regatta.Server.FollowerSite;

/// <summary>
/// Tells whether a follower site with an empty catalogue has to wait for the leader site's. The catalogue of a new leader site
/// has revision 0, which looks the same as one that was not pulled yet. So this asks the leader site until the catalogue has arrived.
/// Thread-safe.
/// </summary>
/// <param name="revision">Of the catalogue on this node.</param>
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
