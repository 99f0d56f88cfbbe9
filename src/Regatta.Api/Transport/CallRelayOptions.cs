using Regatta.Core;

namespace Regatta.Api.Transport;

/// <summary>Instructions attached to a call, asking the receiving site to relay the call to the leader site.</summary>
/// <param name="HopCount">The number of relays that have already forwarded the call.</param>
/// <param name="IsIdempotent">True if the call is safe to retry even when its outcome is unknown.</param>
/// <param name="Epoch">The latest epoch known to the site where the call originated.</param>
internal readonly record struct CallRelayOptions(int HopCount, bool IsIdempotent, SiteEpoch Epoch);
