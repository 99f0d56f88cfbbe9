using Regatta.Core;

namespace Regatta.Server.Calls;

/// <summary>
/// A follower site's position in a table's history. It is sent with a forwarded call, so that the leader site can detect that the two
/// copies have diverged. A diverged follower site would never receive its forwarded write back through replication.
/// </summary>
/// <param name="Chain">The hash over all of the table's changes up to <c>Revision</c>.</param>
internal readonly record struct FollowerPosition(long Incarnation, long Revision, ChainHash Chain);
