using System.Security.Cryptography;
using System.Text;
using Regatta.Protocol;

namespace Regatta.Backups;

/// <summary>The secret that encrypts and authenticates the backups in one directory or bucket. Immutable and thread-safe.</summary>
internal sealed class BackupEncryptionKey
{
    public const int FingerprintBytes = 8;

    private const int KeyBytes = 32;
    private const string CreateKeyHint = "create one with `head -c 32 /dev/urandom | base64 > FILE`";

    private readonly byte[] _secret;

    private BackupEncryptionKey(byte[] secret) =>
        (_secret, Fingerprint) = (secret, HKDF.Expand(HashAlgorithmName.SHA256, secret, FingerprintBytes, [.. "id"u8]));

    /// <summary>A public fingerprint of the key. It is stored in each file, so that a wrong key can be distinguished from damage.</summary>
    public byte[] Fingerprint { get; }

    /// <summary>
    /// Reads a key file, which must contain 32 random bytes in base64. Passwords are not accepted, because an attacker with a stolen backup
    /// could brute-force them.
    /// </summary>
    /// <exception cref="BackupException">The file cannot be read, or does not contain a valid key.</exception>
    public static BackupEncryptionKey Read(string path)
    {
        string text;
        try
        {
            text = TextFile.Read(path);
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            throw new BackupException($"the backup key file cannot be read: {e.Message}", e);
        }

        byte[] secret = new byte[KeyBytes];
        if (Convert.TryFromBase64String(text, secret, out int length) && length == KeyBytes)
            return new BackupEncryptionKey(secret);
        throw new BackupException(
            $"{path} is not a backup key: it must contain {KeyBytes} random bytes in base64. If you have no key yet, {CreateKeyHint}");
    }

    /// <summary>The file name is part of the key derivation, so a renamed file cannot be decrypted.</summary>
    /// <param name="salt">Must be newly generated each time a file is written, so that no pair of key and nonce is ever reused.</param>
    public AesGcm CreateCipher(string name, byte[] salt) =>
        new(HKDF.DeriveKey(HashAlgorithmName.SHA256, _secret, KeyBytes, salt, Encoding.UTF8.GetBytes(name)), EncryptedFile.AuthTagBytes);
}
