using Regatta.Core;

namespace Regatta.Api.Transport;

/// <summary>A site's request that its upstream pass a call on to the leader site.</summary>
/// <param name="Relays">How many relays have done so before.</param>
/// <param name="IsRepeatable">The call may be sent again although its outcome is unknown.</param>
/// <param name="Epoch">The latest epoch that the first site knows.</param>
internal readonly record struct RelayOrder(int Relays, bool IsRepeatable, SiteEpoch Epoch);
