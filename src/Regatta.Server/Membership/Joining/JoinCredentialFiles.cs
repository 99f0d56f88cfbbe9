using System.Security.Cryptography;
using System.Security.Cryptography.X509Certificates;
using System.Text;
using Google.Protobuf;
using Regatta.Platform;
using Regatta.Protocol.Replication;
using Regatta.Security;
using Regatta.Server.Access;
using Regatta.Storage.DataDirectory;
using Regatta.Storage.Files;

namespace Regatta.Server.Membership.Joining;

/// <summary>
/// The files that a node stores in its data directory when it joins with a token. Only the node's OS user can read them. Not thread-safe.
/// </summary>
/// <remarks>
/// ID is derived from a hash of the token's secret. Each file is a <see cref="MirroredFile"/>.
/// <code>
/// join/token         the token in use; written last, so that a failed join leaves the previous token in effect
/// join/ID/node.key   the private key; written first, so that the node can repeat its join request after a crash
/// join/ID/...        the reply to the join request: node.crt, sites.crt, join-ca.crt, clients.crt, upstream
/// join/ID/issuers    the last known URLs of the nodes that can renew node.crt
/// </code>
/// </remarks>
internal sealed class JoinCredentialFiles(string dataDirectory, JoinToken token)
{
    private readonly string _directory =
        Path.Combine(NodeDirectory.JoinCredentialsPath(dataDirectory), AccessRecords.HashToken(token.Secret)[..16]);

    public JoinToken Token => token;

    public bool UsesTls => !token.Authority.IsEmpty;

    /// <summary>The certificate files for connections between nodes and between sites.</summary>
    public CertificateFiles SiteCertificates => new()
    {
        Certificate = PathOf("node.crt"),
        Key = PathOf("node.key"),
        Authorities = PathOf("sites.crt"),
        JoinAuthorities = PathOf("join-ca.crt"),
    };

    /// <summary>Empty if the leader site has no CA for client certificates.</summary>
    public string ClientCaFile => File.Exists(ClientCaPath) ? ClientCaPath : "";

    public IEnumerable<Uri> UpstreamAddresses => File.ReadAllLines(UpstreamPath).Select(static line => new Uri(line));

    /// <summary>Gets or sets the stored replication URLs of the nodes that can be asked to renew this node's certificate.</summary>
    public Uri[] RenewalAddresses
    {
        get => File.Exists(RenewalAddressesPath) ? [.. File.ReadAllLines(RenewalAddressesPath).Select(static line => new Uri(line))] : [];
        set => Write(RenewalAddressesPath, string.Join('\n', value.Select(static node => node.OriginalString)));
    }

    private string RenewalAddressesPath => PathOf("issuers");

    private string ClientCaPath => PathOf("clients.crt");

    private string UpstreamPath => PathOf("upstream");

    public static bool Exist(string dataDirectory) => MirroredFile.Exists(TokenPath(dataDirectory));

    /// <returns>Null if the node has not joined with a token.</returns>
    public static JoinCredentialFiles? Find(string dataDirectory)
    {
        if (!Exist(dataDirectory))
            return null;
        return new JoinCredentialFiles(dataDirectory, JoinTokenText.Parse(File.ReadAllText(TokenPath(dataDirectory))));
    }

    /// <summary>Creates this node's private key, unless an earlier attempt already did. The key is durable on return.</summary>
    public void EnsurePrivateKey()
    {
        DurableFile.CreateDirectory(_directory);
        FileModes.Set(NodeDirectory.JoinCredentialsPath(dataDirectory), FileModes.PrivateDirectory);
        if (UsesTls)
            Write(SiteCertificates.Authorities, PemEncoding.WriteString("CERTIFICATE", token.Authority.Span));
        if (File.Exists(SiteCertificates.Key))
            return;
        using ECDsa key = ECDsa.Create(ECCurve.NamedCurves.nistP256);
        Write(SiteCertificates.Key, key.ExportPkcs8PrivateKeyPem());
    }

    /// <exception cref="JoinException">This node's private key file is damaged.</exception>
    public RedeemRequest CreateRequest() => Read(SiteCertificates.Key, pem =>
    {
        using ECDsa key = ECDsa.Create();
        key.ImportFromPem(pem);
        return new RedeemRequest { Secret = token.Secret, PublicKey = ByteString.CopyFrom(key.ExportSubjectPublicKeyInfo()) };
    });

    /// <exception cref="JoinException">The certificate file is damaged.</exception>
    public ValidityPeriod ReadValidity() => Read(SiteCertificates.Certificate, Joining.ValidityPeriod.FromPem);

    /// <summary>
    /// Durably stores the certificates, the upstream addresses and the token. The private key never changes, so a crash partway through
    /// cannot leave a certificate that does not match it.
    /// </summary>
    public void Store(RedeemResponse reply)
    {
        Write(SiteCertificates.Authorities, reply.SiteAuthorities);
        Write(SiteCertificates.JoinAuthorities, reply.JoinAuthorities);
        Write(ClientCaPath, reply.ClientAuthorities);
        Write(SiteCertificates.Certificate, reply.Certificate);
        Write(UpstreamPath, string.Join('\n', reply.Upstream));
        Write(TokenPath(dataDirectory), JoinTokenText.Format(token));
    }

    private static string TokenPath(string dataDirectory) => Path.Combine(NodeDirectory.JoinCredentialsPath(dataDirectory), "token");

    private static T Read<T>(string path, Func<string, T> parse)
    {
        try
        {
            return parse(File.ReadAllText(path));
        }
        catch (Exception e) when (e is CryptographicException or ArgumentException)
        {
            throw new JoinException(
                $"'{path}' is damaged, so this node must join again: get a new join token with `regatta site invite --add` "
                    + "at the leader site, then restart this node with --join TOKEN");
        }
    }

    private static void Write(string path, string content)
    {
        if (content.Length > 0)
            MirroredFile.Write(path, Encoding.UTF8.GetBytes(content));
    }

    private string PathOf(string file) => Path.Combine(_directory, file);
}

internal readonly record struct ValidityPeriod(DateTimeOffset NotBefore, DateTimeOffset NotAfter)
{
    /// <exception cref="CryptographicException">The text is not a certificate in PEM format.</exception>
    public static ValidityPeriod FromPem(string pem)
    {
        using X509Certificate2 certificate = X509Certificate2.CreateFromPem(pem);
        return new ValidityPeriod(certificate.NotBefore.ToUniversalTime(), certificate.NotAfter.ToUniversalTime());
    }

    public bool Contains(DateTimeOffset time) => NotBefore <= time && time < NotAfter;
}
