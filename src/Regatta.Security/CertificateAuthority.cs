using System.Net;
using System.Security.Cryptography;
using System.Security.Cryptography.X509Certificates;

namespace Regatta.Security;

/// <summary>
/// A simple certificate authority (CA) that issues TLS certificates for nodes and clients. Meant for evaluation and small sites. Not
/// thread-safe.
/// </summary>
public sealed class CertificateAuthority : IDisposable
{
    internal const string ServerAuthOid = "1.3.6.1.5.5.7.3.1";
    private const string ClientAuthOid = "1.3.6.1.5.5.7.3.2";

    // Certificates are backdated by this much, so that machines with slow clocks accept them immediately.
    private static readonly TimeSpan NotBeforeMargin = TimeSpan.FromHours(1);

    private readonly X509Certificate2 _certificate;

    private CertificateAuthority(X509Certificate2 certificate) => _certificate = certificate;

    /// <summary>The CA's certificate in PEM format.</summary>
    public string Certificate => _certificate.ExportCertificatePem() + "\n";

    /// <summary>The CA's private key in PEM format. Anyone who has it can issue trusted certificates.</summary>
    public string Key => PemOf(_certificate.GetECDsaPrivateKey()!);

    public static CertificateAuthority Create(string name, DateTimeOffset now, TimeSpan lifetime)
    {
        using ECDsa key = ECDsa.Create(ECCurve.NamedCurves.nistP256);
        CertificateRequest request = new(BuildSubject(name, group: ""), key, HashAlgorithmName.SHA256);
        request.CertificateExtensions.Add(
            new X509BasicConstraintsExtension(certificateAuthority: true, hasPathLengthConstraint: false, 0, critical: true));
        request.CertificateExtensions.Add(
            new X509KeyUsageExtension(X509KeyUsageFlags.KeyCertSign | X509KeyUsageFlags.CrlSign, critical: true));
        request.CertificateExtensions.Add(new X509SubjectKeyIdentifierExtension(request.PublicKey, critical: false));
        return new CertificateAuthority(request.CreateSelfSigned(now - NotBeforeMargin, now + lifetime));
    }

    /// <summary>Loads a CA from its certificate and private key files, both in PEM format.</summary>
    /// <exception cref="CertificateException">The files cannot be read, or do not contain a certificate and its matching key.</exception>
    public static CertificateAuthority Load(string certificateFile, string keyFile)
    {
        try
        {
            return new CertificateAuthority(X509Certificate2.CreateFromPem(PemFile.ReadText(certificateFile), PemFile.ReadText(keyFile)));
        }
        catch (Exception e) when (e is CryptographicException or ArgumentException or IOException or UnauthorizedAccessException)
        {
            throw new CertificateException($"cannot load the CA certificate '{certificateFile}' with the key '{keyFile}': {e.Message}", e);
        }
    }

    /// <summary>Issues a certificate with a new key.</summary>
    /// <param name="name">The common name, which identifies the certificate's holder.</param>
    /// <param name="hosts">
    /// A node's host names and IP addresses. Leave it empty for a client, so that the client cannot pose as a node.
    /// </param>
    /// <param name="group">The certificate's organization, which access rules treat as a group. Can be empty.</param>
    /// <returns>Certificate and key in PEM format.</returns>
    public (string Certificate, string Key) Issue(
        string name, IReadOnlyCollection<string> hosts, DateTimeOffset now, TimeSpan lifetime, string group = "")
    {
        ArgumentNullException.ThrowIfNull(hosts);
        using ECDsa key = ECDsa.Create(ECCurve.NamedCurves.nistP256);
        return (Sign(new CertificateRequest(BuildSubject(name, group), key, HashAlgorithmName.SHA256), hosts, now, lifetime), PemOf(key));
    }

    /// <summary>Issues a certificate in PEM format for a node that has redeemed a join token.</summary>
    /// <param name="site">The name of the node's site, used as both the common name and the organization.</param>
    /// <param name="key">The node's public ECDSA key.</param>
    /// <exception cref="CertificateException">
    /// This CA cannot sign: its certificate is not a currently valid CA certificate, or its key is not an ECDSA key.
    /// </exception>
    public string IssueJoined(string site, IReadOnlyCollection<string> hosts, PublicKey key, DateTimeOffset now, TimeSpan lifetime)
    {
        ArgumentNullException.ThrowIfNull(hosts);
        if (PeerCertificateValidator.ValidateDates(_certificate, now) is { } problem)
            throw new CertificateException($"the CA certificate in tls.join-ca {problem}");
        CertificateRequest request = new(BuildSubject(site, site, CertificateNames.JoinedNodeOrgUnit), key, HashAlgorithmName.SHA256);
        try
        {
            // Without hosts the node serves nobody, and must not pass for a server.
            return Sign(request, hosts.Count > 0 ? [.. hosts, CertificateNames.SharedHostOf(site)] : [], now, lifetime);
        }
        catch (Exception e) when (e is ArgumentException or CryptographicException)
        {
            throw new CertificateException(
                $"the CA in tls.join-ca cannot sign certificates ({e.Message}); "
                + "move its certificate and key files away, then create a new CA with `regatta certs create --join-ca`", e);
        }
    }

    public void Dispose() => _certificate.Dispose();

    private string Sign(CertificateRequest request, IReadOnlyCollection<string> hosts, DateTimeOffset now, TimeSpan lifetime)
    {
        request.CertificateExtensions.Add(
            new X509BasicConstraintsExtension(certificateAuthority: false, hasPathLengthConstraint: false, 0, critical: true));
        request.CertificateExtensions.Add(new X509KeyUsageExtension(X509KeyUsageFlags.DigitalSignature, critical: true));
        // Every certificate allows client authentication, because nodes also act as clients of other nodes.
        OidCollection usages = [new Oid(ClientAuthOid)];
        if (hosts.Count > 0)
        {
            usages.Add(new Oid(ServerAuthOid));
            request.CertificateExtensions.Add(BuildSanExtension(hosts));
        }

        request.CertificateExtensions.Add(new X509EnhancedKeyUsageExtension(usages, critical: false));
        request.CertificateExtensions.Add(X509AuthorityKeyIdentifierExtension.CreateFromCertificate(
            _certificate, includeKeyIdentifier: true, includeIssuerAndSerial: false));
        DateTimeOffset notAfter = now + lifetime;
        DateTimeOffset caNotAfter = new(_certificate.NotAfter.ToUniversalTime());
        DateTimeOffset caNotBefore = new(_certificate.NotBefore.ToUniversalTime());
        using X509Certificate2 issued = request.Create(
            _certificate, now - NotBeforeMargin > caNotBefore ? now - NotBeforeMargin : caNotBefore,
            notAfter < caNotAfter ? notAfter : caNotAfter, RandomNumberGenerator.GetBytes(16));
        return issued.ExportCertificatePem() + "\n";
    }

    private static X500DistinguishedName BuildSubject(string name, string group, string unit = "")
    {
        X500DistinguishedNameBuilder subject = new();
        subject.AddCommonName(name);
        if (!string.IsNullOrEmpty(group))
            subject.AddOrganizationName(group);
        if (unit.Length > 0)
            subject.AddOrganizationalUnitName(unit);
        return subject.Build();
    }

    private static X509Extension BuildSanExtension(IEnumerable<string> hosts)
    {
        SubjectAlternativeNameBuilder names = new();
        foreach (string host in hosts)
        {
            if (IPAddress.TryParse(host, out IPAddress? address))
                names.AddIpAddress(address);
            else
                names.AddDnsName(host);
        }

        return names.Build();
    }

    private static string PemOf(ECDsa key) => key.ExportPkcs8PrivateKeyPem() + "\n";
}
