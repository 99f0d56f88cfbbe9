using System.Buffers.Text;
using System.Globalization;
using System.Security.Cryptography;
using Regatta.Server.Calls;

namespace Regatta.Server.Access;

/// <summary>A bearer token, as the catalogue and backups know it. Immutable.</summary>
/// <remarks>The expiry is part of the id, so that no copy of a token can lose it.</remarks>
/// <param name="Id">The token's hash. If the token expires, an @ and the time in Unix milliseconds follow.</param>
internal sealed record StoredToken(string Id, string Hash, Caller Owner)
{
    private const char ExpirySeparator = '@';
    private const int TokenBytes = 32;
    private const int PublicIdLength = 16;

    public DateTimeOffset? ExpiresAt => Owner.ExpiresAt;

    /// <summary>Names the token to an administrator.</summary>
    public string PublicId => Hash[..Math.Min(Hash.Length, PublicIdLength)];

    /// <summary>Returns a new token itself, of which only the hash may be stored.</summary>
    public static string Generate() => Base64Url.EncodeToString(RandomNumberGenerator.GetBytes(TokenBytes));

    public static string FormatId(string hash, DateTimeOffset? expiresAt) =>
        expiresAt is { } end ? string.Create(CultureInfo.InvariantCulture, $"{hash}{ExpirySeparator}{end.ToUnixTimeMilliseconds()}") : hash;

    public static bool IsPermanent(ReadOnlySpan<byte> key) => !key.Contains((byte)ExpirySeparator);

    /// <summary>Reads a token's id and owner. If the expiry is malformed, the token has expired.</summary>
    public static StoredToken Parse(KeyValuePair<string, string> stored)
    {
        if (stored.Key.Split(ExpirySeparator, 2) is not [var hash, var expiry])
            return new(stored.Key, stored.Key, new Caller(stored.Value, []));
        bool isValid = long.TryParse(expiry, NumberStyles.None, CultureInfo.InvariantCulture, out long expiryMs)
            && expiryMs <= DateTimeOffset.MaxValue.ToUnixTimeMilliseconds();
        return new(
            stored.Key, hash, new Caller(stored.Value, []) { ExpiresAt = DateTimeOffset.FromUnixTimeMilliseconds(isValid ? expiryMs : 0) });
    }

    public Caller Identify(TimeProvider time)
    {
        if (ExpiresAt is { } end && end <= time.GetUtcNow())
            return Caller.Refused($"the token expired at {end:u}; ask an administrator for a new one") with { ExpiresAt = end };
        return Owner;
    }
}
