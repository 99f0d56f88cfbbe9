using System.Globalization;
using System.Text.Json.Serialization;

namespace Regatta.Server.Access;

/// <summary>The catalogue record of a join token, which a new node exchanges for a certificate.</summary>
/// <remarks>
/// The record is kept after the token is used, because the certificate is accepted only while its public key matches a record. The token's
/// secret is not stored. Its hash is part of the record's catalogue key.
/// </remarks>
/// <param name="Who">The name of the node's site.</param>
/// <param name="Hosts">The host names and addresses to put in the node's certificate.</param>
/// <param name="Upstream">The URLs that the node replicates from.</param>
/// <param name="Expires">When the token expires if it has not been used.</param>
/// <param name="Recovery">
/// The catalogue revision of the last recovery, such as a forced promotion, before the token was created, or 0 if there was none. A later
/// recovery invalidates an unused token.
/// </param>
/// <param name="KeyHash">The hash of the public key of the node that used the token. Empty if the token is unused.</param>
internal sealed record InvitationRecord(
    int Format, string Who, string[] Hosts, string[] Upstream, DateTimeOffset Expires, long Recovery, string KeyHash)
    : AccessRecord(Format, Who)
{
    // The mark is part of KeyHash, so that the hash matches no key, even at a node of a version that does not know the mark.
    private const string RestoredKeyHashPrefix = "restored:";

    /// <summary>Whether the key comes from a backup. It is refused until an operator admits it, as it might have been revoked.</summary>
    [JsonIgnore]
    public bool IsRestoredAndUnadmitted => KeyHash.StartsWith(RestoredKeyHashPrefix, StringComparison.Ordinal);

    /// <summary>The record that a restore installs. It voids an unused token, which might have been used since the backup.</summary>
    public InvitationRecord AsRestored()
    {
        bool needsPrefix = KeyHash.Length > 0 && !IsRestoredAndUnadmitted;
        return new(Format, Who, Hosts, Upstream, Expires, Recovery: -1, needsPrefix ? RestoredKeyHashPrefix + KeyHash : KeyHash);
    }

    public InvitationRecord AsAdmittedAfterRestore() =>
        IsRestoredAndUnadmitted ? this with { KeyHash = KeyHash[RestoredKeyHashPrefix.Length..] } : this;

    public override string ToString() => string.Create(CultureInfo.InvariantCulture, $"the join token of {Who} until {Expires:u}");
}
