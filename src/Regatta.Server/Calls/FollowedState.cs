using Regatta.Core;

namespace Regatta.Server.Calls;

/// <summary>
/// A follower site's position in a table's history, sent with a forwarded call. The leader site's table must have had this state. Otherwise
/// the two histories have diverged, and a forwarded write would never be replicated back to the follower site.
/// </summary>
/// <param name="Incarnation">The table's number in its history.</param>
/// <param name="Chain">The chain hash at the revision.</param>
internal readonly record struct FollowedState(long Incarnation, long Revision, ChainHash Chain);
