using Regatta.Core;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Sites.Relays;

/// <summary>
/// Decides whether this node passes on the call of a site that cannot reach the leader site. The leader site checks the client's rights,
/// and the rights and tables of every site on the way. Thread-safe.
/// </summary>
internal sealed class RelayedCalls(Authorizer access, SiteLeadership leadership, TableCatalogue catalogue, ServedTables served)
{
    private const int MostRelays = 8;

    /// <param name="relays">How many relays have passed it on before.</param>
    /// <param name="isOfClient">The site calls in the name of a client.</param>
    /// <returns>False: this node answers it.</returns>
    /// <exception cref="ServerException">It is refused.</exception>
    public bool PassesOn(Call call, int relays, SiteEpoch followed, bool isOfClient)
    {
        // It would reach a leader site that the caller knows to be replaced.
        if (followed > leadership.Latest)
            throw ServerError.NotLeaderSite.ToException();
        if (leadership.Leads || catalogue.FollowsGoRegatta)
            return false;
        served.ThrowIfClosed();
        access.Authorize(call, RequiredAccess.OfSite(isOfClient ? AccessRights.Forward : AccessRights.Follow));
        return relays < MostRelays
            ? true
            : throw ServerError.Unavailable(
                $"the call has passed {MostRelays} relays without reaching the leader site; see `regatta status`").ToException();
    }
}
