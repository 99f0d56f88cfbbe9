using Microsoft.Extensions.Primitives;
using Regatta.Protocol.Sessions;
using Regatta.Server;

namespace Regatta.Api.Transport;

/// <summary>Has a fixed size. It pays off because a client repeats a token until it sees a new revision. Thread-safe.</summary>
internal sealed class SessionTokenCache
{
    private const int SlotCount = 1024;

    private readonly CacheEntry?[] _slots = new CacheEntry?[SlotCount];

    /// <summary>Parses the values of a request's session header, and merges them into one token.</summary>
    /// <exception cref="ServerException">A header value is not a valid session token.</exception>
    public SessionToken Parse(StringValues values)
    {
        if (values is not [{ Length: > 0 and <= SessionToken.MaxLength } text])
            return Merge(values);
        ref CacheEntry? slot = ref _slots[text.GetHashCode(StringComparison.Ordinal) & (SlotCount - 1)];
        CacheEntry? entry = Volatile.Read(ref slot);
        if (entry?.Text != text)
            Volatile.Write(ref slot, entry = new CacheEntry(text, Merge(values)));
        return entry.Token;
    }

    private static SessionToken Merge(StringValues values)
    {
        SessionToken token = SessionToken.Empty;
        foreach (string? value in values)
        {
            // Proxies may join several headers of the same name with commas.
            foreach (Range part in value.AsSpan().Split(','))
            {
                if (!SessionToken.TryParse(value.AsSpan(part).Trim(), out SessionToken? parsedToken, out string? problem))
                {
                    throw ServerError.Invalid(
                        $"the header {SessionToken.MetadataName} is not a session token: {problem}; "
                            + $"send the exact {SessionToken.MetadataName} value that an earlier response returned")
                        .ToException();
                }

                token = token.Count == 0 ? parsedToken : token.Join(parsedToken);
            }
        }

        return token;
    }

    private sealed record CacheEntry(string Text, SessionToken Token);
}
