namespace Regatta.Security;

/// <summary>
/// Paths of the PEM files with a process's TLS certificate, its key and the CAs that it trusts. Immutable; equal if the paths are.
/// </summary>
public sealed record CertificateFiles
{
    /// <summary>The certificate, followed by intermediate ones if there are any. Empty: none.</summary>
    public string Certificate { get; init; } = "";

    /// <summary>The certificate's private key, not encrypted. Empty: none.</summary>
    public string Key { get; init; } = "";

    /// <summary>The file with the CA certificates to trust. If empty, the operating system's CAs are trusted.</summary>
    public string Authorities { get; init; } = "";

    /// <summary>
    /// The CAs of nodes that have joined with a token, in addition to <see cref="Authorities"/>. Empty: a server refuses such nodes.
    /// </summary>
    public string JoinAuthorities { get; init; } = "";
}
