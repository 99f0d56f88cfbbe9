using System.Security.Cryptography;
using System.Security.Cryptography.X509Certificates;
using Google.Protobuf;
using Regatta.Protocol.Replication;
using Regatta.Security;
using Regatta.Server.Access;
using Regatta.Server.Options;

namespace Regatta.Server.Membership.Joining;

/// <summary>
/// Issues certificates to nodes that join with a token. Reloads the join CA's files each time, so that they can be replaced without a
/// restart. Thread-safe.
/// </summary>
/// <param name="siteCerts">The certificates of the replication port.</param>
/// <param name="clientCerts">The certificates of the client port, or null if that port has no TLS.</param>
internal sealed class JoinCertificateIssuer(
    CertificateStore siteCerts, CertificateStore? clientCerts, JoinOptions options, TimeProvider time)
{
    public bool UsesTls => siteCerts.Current.Certificate is not null;

    /// <summary>Whether this node's certificate names the host without a wildcard. Always true without TLS.</summary>
    public bool CertificateMatchesHost(string host) =>
        siteCerts.Current.Certificate?.MatchesHostname(host, allowWildcards: false, allowCommonName: false) ?? true;

    /// <summary>
    /// Returns the root certificate that a joining node should trust, for <see cref="JoinToken.Authority"/>. Empty without TLS.
    /// </summary>
    /// <exception cref="ServerException">This node cannot issue certificates, so it would be unable to redeem the token.</exception>
    public ByteString GetRootCertificateToPin() =>
        UsesTls ? WithAuthority(_ => ByteString.CopyFrom(siteCerts.Current.Root())) : ByteString.Empty;

    /// <exception cref="ServerException">The bytes are not an ECDSA public key on the curve P-256.</exception>
    public static PublicKey ParsePublicKey(ByteString encoded)
    {
        try
        {
            using ECDsa key = ECDsa.Create();
            key.ImportSubjectPublicKeyInfo(encoded.Span, out _);
            if (key.ExportParameters(includePrivateParameters: false).Curve.Oid?.Value == ECCurve.NamedCurves.nistP256.Oid.Value)
                return new PublicKey(key);
        }
        catch (Exception e) when (e is CryptographicException or PlatformNotSupportedException)
        {
            // Fall through: a malformed key gets the same error as a key on the wrong curve.
        }

        throw ServerError.Invalid("public_key must be an ECDSA key on the curve P-256").ToException();
    }

    /// <summary>Issues a certificate to a joining node. The node supplies only the key, and all names come from the invitation.</summary>
    /// <exception cref="ServerException">This node cannot issue certificates.</exception>
    public RedeemResponse Issue(InvitationRecord invitation, PublicKey key)
    {
        if (!UsesTls)
            return new RedeemResponse { Upstream = { invitation.Upstream } };
        return WithAuthority(authority => new RedeemResponse
        {
            Upstream = { invitation.Upstream },
            Certificate = authority.IssueJoined(invitation.Who, invitation.Hosts, key, time.GetUtcNow(), options.CertificateLifetime),
            SiteAuthorities = siteCerts.Current.Authorities,
            JoinAuthorities = siteCerts.Current.JoinAuthorities,
            ClientAuthorities = clientCerts?.Current.Authorities ?? "",
        });
    }

    private T WithAuthority<T>(Func<CertificateAuthority, T> action)
    {
        if (options.AuthorityKey.Length == 0)
            throw ServerError.FailedPrecondition(
                "this node has no join CA, so it cannot issue certificates to invited sites: "
                    + "create the CA with `regatta certs create --join-ca`, "
                    + "and set tls.join-ca and tls.join-ca-key on the nodes of the leader site").ToException();
        try
        {
            using CertificateAuthority authority = CertificateAuthority.Load(options.Authorities, options.AuthorityKey);
            return action(authority);
        }
        catch (CertificateException e)
        {
            throw ServerError.FailedPrecondition($"this node cannot issue certificates: {e.Message}").ToException();
        }
    }
}
