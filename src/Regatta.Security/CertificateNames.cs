using System.Collections.Immutable;
using System.Formats.Asn1;
using System.Security.Cryptography;
using System.Security.Cryptography.X509Certificates;
using System.Text;

namespace Regatta.Security;

/// <summary>Extracts subject and host names from a certificate, and makes untrusted names safe to log. Pure and thread-safe.</summary>
public static class CertificateNames
{
    /// <summary>The organizational unit in the certificates of nodes that have joined with a token.</summary>
    internal const string JoinedNodeOrgUnit = "Regatta joined site";

    private const int MaxLabelLength = 63;
    private const string CommonNameOid = "2.5.4.3";
    private const string OrganizationOid = "2.5.4.10";
    private const string OrgUnitOid = "2.5.4.11";
    private const string EllipticCurveKeyOid = "1.2.840.10045.2.1";
    private const string RsaKeyOid = "1.2.840.113549.1.1.1";

    private const byte DerNullTag = 0x05;
    private const byte DerOidTag = 0x06;
    private const byte UncompressedPointPrefix = 0x04;

    /// <summary>
    /// The host name that all nodes of a site share, so that a client can verify any of them by it. It is in no DNS. A site's name that is
    /// no lower-case DNS label is replaced by a hash, so that two sites never share the name.
    /// </summary>
    internal static string SharedHostOf(string site)
    {
        bool isLabel = site is { Length: > 0 and <= MaxLabelLength } and [not '-', ..] and [.., not '-']
            && site.All(static character => char.IsAsciiLetterLower(character) || char.IsAsciiDigit(character) || character == '-');
        string label = isLabel ? site : Convert.ToHexStringLower(SHA256.HashData(Encoding.UTF8.GetBytes(site)).AsSpan(0, 8)) + ".hashed";
        return label + ".regatta.internal";
    }

    /// <summary>The certificate's host names and IP addresses, separated by commas, or "no host" if it has none.</summary>
    public static string Of(X509Certificate2 certificate)
    {
        ArgumentNullException.ThrowIfNull(certificate);
        X509SubjectAlternativeNameExtension? names = certificate.Extensions.OfType<X509SubjectAlternativeNameExtension>().FirstOrDefault();
        string[] hosts = names is null
            ? []
            : [.. names.EnumerateDnsNames(), .. names.EnumerateIPAddresses().Select(static address => address.ToString())];
        return hosts.Length > 0 ? Printable(string.Join(", ", hosts)) : "no host";
    }

    /// <summary>The certificate's common name, or its whole subject if it has none, quoted for use in messages.</summary>
    public static string Subject(X509Certificate2 certificate)
    {
        ArgumentNullException.ThrowIfNull(certificate);
        string name = certificate.GetNameInfo(X509NameType.SimpleName, forIssuer: false);
        return $"'{Printable(name.Length > 0 ? name : certificate.Subject)}'";
    }

    /// <summary>Whether the certificate's extended key usage includes server authentication.</summary>
    public static bool IsForServers(X509Certificate2 certificate)
    {
        ArgumentNullException.ThrowIfNull(certificate);
        X509EnhancedKeyUsageExtension? usages = certificate.Extensions.OfType<X509EnhancedKeyUsageExtension>().FirstOrDefault();
        return usages is not null
            && usages.EnhancedKeyUsages.Cast<Oid>().Any(static usage => usage.Value == CertificateAuthority.ServerAuthOid);
    }

    /// <summary>The common name in the certificate's subject. Empty if there is none, or more than one.</summary>
    public static string CommonName(X509Certificate2 certificate) => GetSubjectValues(certificate, CommonNameOid) is [var name] ? name : "";

    /// <summary>The organizations in the certificate's subject. One that is not a known type of string is empty.</summary>
    public static ImmutableArray<string> Organizations(X509Certificate2 certificate) => GetSubjectValues(certificate, OrganizationOid);

    /// <summary>The site name in a certificate that was issued for a join token. Null for any other certificate.</summary>
    public static string? JoinedSite(X509Certificate2 certificate) =>
        GetSubjectValues(certificate, OrgUnitOid).Contains(JoinedNodeOrgUnit) ? CommonName(certificate) : null;

    /// <summary>The SHA-256 of a key's SubjectPublicKeyInfo, in hexadecimal.</summary>
    public static string HashOf(PublicKey key)
    {
        ArgumentNullException.ThrowIfNull(key);
        return Convert.ToHexStringLower(SHA256.HashData(key.ExportSubjectPublicKeyInfo()));
    }

    /// <summary>
    /// Whether a key is encoded in the usual way: an EC key as an uncompressed point on a named curve, and an RSA key with NULL as its
    /// parameters. In any other encoding, the same key has another <see cref="HashOf">hash</see>, which its revocation does not match.
    /// </summary>
    internal static bool HasUsualEncoding(PublicKey key) => key.Oid.Value switch
    {
        EllipticCurveKeyOid =>
            key.EncodedParameters?.RawData is [DerOidTag, ..] && key.EncodedKeyValue.RawData is [UncompressedPointPrefix, ..],
        RsaKeyOid => key.EncodedParameters?.RawData is [DerNullTag, 0],
        _ => true,
    };

    /// <summary>Replaces control characters in untrusted text, so that logging the text cannot forge log lines.</summary>
    public static string Printable(string text) => string.Concat(text.Select(static c => char.IsControl(c) ? '?' : c));

    private static ImmutableArray<string> GetSubjectValues(X509Certificate2 certificate, string oid)
    {
        ArgumentNullException.ThrowIfNull(certificate);
        return [.. SplitMultiValuedParts(certificate.SubjectName).EnumerateRelativeDistinguishedNames()
            .Where(part => part.GetSingleElementType().Value == oid)
            .Select(static part => part.GetSingleElementValue() ?? "")];
    }

    /// <summary>
    /// Gives each attribute a part of its own, because .NET decodes no others. A part is a set of attributes (RFC 5280, 4.1.2.4), and Go
    /// puts all values of one type into one part, as in <c>O=eu+O=acme</c>.
    /// </summary>
    private static X500DistinguishedName SplitMultiValuedParts(X500DistinguishedName name)
    {
        AsnWriter split = new(AsnEncodingRules.DER);
        using (split.PushSequence())
        {
            AsnReader parts = new AsnReader(name.RawData, AsnEncodingRules.DER).ReadSequence();
            while (parts.HasData)
            {
                AsnReader attributes = parts.ReadSetOf(skipSortOrderValidation: true);
                while (attributes.HasData)
                {
                    using (split.PushSetOf())
                        split.WriteEncodedValue(attributes.ReadEncodedValue().Span);
                }
            }
        }
        return new X500DistinguishedName(split.Encode());
    }
}
