namespace Regatta.Server.Options;

/// <summary>
/// The options for join tokens, with which a new site obtains its certificates from the leader site. Covers both the joining and the
/// issuing side. An empty string means not set. Immutable.
/// </summary>
public sealed record JoinOptions
{
    public string Token { get; init; } = "";

    /// <summary>The path of a file that contains the join token.</summary>
    public string TokenFile { get; init; } = "";

    /// <summary>The path of the CA certificates that are used to verify sites that joined with a token.</summary>
    public string Authorities { get; init; } = "";

    /// <summary>The path of the CA's private key, which signs the certificates of sites that join with a token.</summary>
    public string AuthorityKey { get; init; } = "";

    /// <summary>Lifetime of the certificates that this node issues.</summary>
    public TimeSpan CertificateLifetime { get; init; } = TimeSpan.FromDays(365);

    internal bool HasToken => Token.Length > 0 || TokenFile.Length > 0;
}
