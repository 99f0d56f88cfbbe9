using System.Globalization;

namespace Regatta.Server.Access;

/// <summary>
/// The stored record of a join token, which invites one node. It stays after the token was used: the node's certificate is accepted only
/// while this record names its key. The token's secret is not stored, only its hash, in the record's key.
/// </summary>
/// <param name="Format">Version of this record; 1.</param>
/// <param name="Who">The name of the node's site.</param>
/// <param name="Hosts">The names and addresses in the node's certificate.</param>
/// <param name="Upstream">Replication URLs that the node follows.</param>
/// <param name="Expires">The latest time for the first use.</param>
/// <param name="Recovery">The catalogue revision of the last recovery before the invitation; 0: none.</param>
/// <param name="KeyHash">The hash of the public key that has used the token; empty: it is unused.</param>
internal sealed record InvitationRecord(
    int Format, string Who, string[] Hosts, string[] Upstream, DateTimeOffset Expires, long Recovery, string KeyHash)
    : AccessRecord(Format, Who)
{
    public override string ToString() => string.Create(CultureInfo.InvariantCulture, $"the join token of {Who} until {Expires:u}");
}
