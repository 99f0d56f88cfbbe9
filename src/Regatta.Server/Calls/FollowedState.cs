using Regatta.Core;

namespace Regatta.Server.Calls;

/// <summary>
/// The state of a follower site's table when it forwards a write. The leader site's table must have had this state. Otherwise the two have
/// different histories, and the write would never arrive at the follower site.
/// </summary>
/// <param name="Incarnation">The table's number in its history.</param>
/// <param name="Chain">The chain hash at the revision.</param>
internal readonly record struct FollowedState(long Incarnation, long Revision, ChainHash Chain);
