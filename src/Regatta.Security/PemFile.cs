using System.Security.Cryptography;
using System.Security.Cryptography.X509Certificates;

namespace Regatta.Security;

/// <summary>Reads files of certificates and keys. As RFC 7468 requires, anything can stand between their blocks.</summary>
internal static class PemFile
{
    private const int MaxBytes = 16 << 20;
    private const string CertificateStart = "-----BEGIN CERTIFICATE-----";

    /// <exception cref="IOException">The file cannot be read, or is too large.</exception>
    public static string ReadText(string path)
    {
        using StreamReader reader = new(path);
        if (reader.BaseStream is { CanSeek: true, Length: > MaxBytes })
            throw new IOException($"it has more than {MaxBytes >> 20} MiB");
        return reader.ReadToEnd();
    }

    /// <exception cref="CertificateException">The file cannot be read, has no certificate, or has a damaged one.</exception>
    public static X509Certificate2Collection ReadCertificates(string path)
    {
        X509Certificate2Collection certificates = [];
        try
        {
            string text = ReadText(path);
            certificates.ImportFromPem(text);
            // The import skips a block that is cut short or is not base64.
            if (certificates.Count < text.Split('\n').Count(static line => line.Trim() == CertificateStart))
                throw new CryptographicException();
        }
        catch (CryptographicException e)
        {
            throw new CertificateException($"'{path}' has a damaged certificate; replace the file", e);
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            throw new CertificateException($"the certificate '{path}' cannot be read: {e.Message}", e);
        }

        if (certificates.Count > 0)
            return certificates;
        throw new CertificateException($"'{path}' has no certificate in PEM format ({CertificateStart})");
    }
}
