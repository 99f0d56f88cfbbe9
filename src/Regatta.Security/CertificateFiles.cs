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
    /// The file with the CAs that certify nodes that join with a token. They are trusted in addition to <see cref="Authorities"/>. If
    /// empty, the server refuses such nodes.
    /// </summary>
    public string JoinAuthorities { get; init; } = "";
}
