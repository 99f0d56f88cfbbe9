using System.Globalization;

namespace Regatta.Server.Access;

/// <summary>
/// The stored record of a join token, which invites one node. The record is kept after the token is used, because the node's certificate is
/// accepted only while the record holds the hash of its public key. The token's secret is stored only as a hash, in the catalogue key.
/// </summary>
/// <param name="Format">The version of the record format, currently 1.</param>
/// <param name="Who">The name of the node's site.</param>
/// <param name="Hosts">The names and addresses in the node's certificate.</param>
/// <param name="Upstream">Replication URLs that the node follows.</param>
/// <param name="Expires">When the token expires if it has not been used.</param>
/// <param name="Recovery">The catalogue revision of the last recovery before the invitation, or 0 if there was none.</param>
/// <param name="KeyHash">The hash of the public key of the node that used the token. Empty if the token is unused.</param>
internal sealed record InvitationRecord(
    int Format, string Who, string[] Hosts, string[] Upstream, DateTimeOffset Expires, long Recovery, string KeyHash)
    : AccessRecord(Format, Who)
{
    public override string ToString() => string.Create(CultureInfo.InvariantCulture, $"the join token of {Who} until {Expires:u}");
}
