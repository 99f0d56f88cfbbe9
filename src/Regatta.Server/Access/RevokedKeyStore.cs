using System.Collections.Immutable;
using System.Text;
using Microsoft.Extensions.Logging;
using Regatta.Storage.Files;

namespace Regatta.Server.Access;

/// <summary>The keys that this node refuses in TLS handshakes: all that its catalogue has ever listed as revoked. Thread-safe.</summary>
/// <remarks>They are kept in a file, because a node connects to others before it can read its catalogue.</remarks>
internal sealed class RevokedKeyStore(string path, TimeProvider time, ILogger<RevokedKeyStore> logger)
{
    private static readonly TimeSpan FallbackRefreshInterval = TimeSpan.FromDays(1);

    private volatile ImmutableHashSet<string> _hashes =
        [.. Encoding.ASCII.GetString(MirroredFile.Read(path) ?? []).Split('\n', StringSplitOptions.RemoveEmptyEntries)];

    /// <summary>Whether the text is a SHA-256 hash in lowercase hexadecimal.</summary>
    public static bool IsHash(string? text) => text is { Length: 64 } && text.All(char.IsAsciiHexDigitLower);

    public bool Contains(string hash) => _hashes.Contains(hash);

    /// <summary>Adds the catalogue's revoked keys after each change, until cancelled. They apply even if they cannot be saved.</summary>
    public Task RunAsync(AccessPolicyCache policies, CancellationToken cancellationToken)
    {
        int savedCount = _hashes.Count;
        return WorkLoop.RunAsync(
            _ =>
            {
                _hashes = _hashes.Union(policies.Policy.RevokedKeyHashes);
                if (_hashes.Count > savedCount)
                    MirroredFile.Write(path, Encoding.ASCII.GetBytes(string.Join('\n', _hashes.Order(StringComparer.Ordinal))));
                savedCount = _hashes.Count;
                return Task.FromResult(FallbackRefreshInterval);
            },
            [policies.Changed], time, logger, cancellationToken);
    }
}
