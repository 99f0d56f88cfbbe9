namespace Regatta.Security;

/// <summary>
/// The paths of the PEM files that hold a process's TLS certificate, private key and trusted CAs. Immutable, and compared by path.
/// </summary>
public sealed record CertificateFiles
{
    /// <summary>
    /// The file with the certificate, followed by any intermediate certificates. Empty if the process has no certificate.
    /// </summary>
    public string Certificate { get; init; } = "";

    /// <summary>The file with the certificate's unencrypted private key. Empty if the process has no certificate.</summary>
    public string Key { get; init; } = "";

    /// <summary>The file with the CA certificates to trust. If empty, the operating system's CAs are trusted.</summary>
    public string Authorities { get; init; } = "";

    /// <summary>
    /// The file with the join CAs, which issue certificates to nodes that join with a token. These CAs are trusted in addition to
    /// <see cref="Authorities"/>. If the path is empty, the server refuses such nodes.
    /// </summary>
    public string JoinAuthorities { get; init; } = "";
}
