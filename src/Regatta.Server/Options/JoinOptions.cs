namespace Regatta.Server.Options;

/// <summary>
/// The join token settings, both for a node that joins and for nodes that admit others. An empty string means not set. Immutable.
/// </summary>
public sealed record JoinOptions
{
    public string Token { get; init; } = "";

    /// <summary>Path of a file with the token.</summary>
    public string TokenFile { get; init; } = "";

    /// <summary>Path of the join CA's certificate.</summary>
    public string Authorities { get; init; } = "";

    /// <summary>Path of the join CA's key.</summary>
    public string AuthorityKey { get; init; } = "";

    /// <summary>Lifetime of the certificates that this node issues.</summary>
    public TimeSpan CertificateLifetime { get; init; } = TimeSpan.FromDays(365);

    internal bool HasToken => Token.Length > 0 || TokenFile.Length > 0;
}
