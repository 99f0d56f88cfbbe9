namespace Regatta.Security;

/// <summary>
/// Turns TLS exceptions into readable explanations. Matches their message text, because the TLS library has no error codes. Pure and
/// thread-safe.
/// </summary>
public static class TlsFailure
{
    /// <summary>The explanation given when the peer responds with data that is not TLS.</summary>
    public const string NoTls = "the other side does not use TLS there";

    private static readonly (string Substring, string Explanation)[] KnownErrors =
    [
        ("alert certificate required", "the server requires a client certificate"),
        ("alert certificate expired", "the server refuses the client's certificate: it has expired"),
        ("alert unknown ca", "the server refuses the client's certificate: its CA is not trusted there"),
        ("alert bad certificate", "the server refuses the client's certificate"),
        ("alert certificate unknown", "the server refuses the client's certificate"),
        ("frame size", NoTls),
    ];

    /// <summary>Explains a known TLS failure. Returns null for any other exception.</summary>
    public static string? Describe(Exception e)
    {
        for (Exception? cause = e; cause is not null; cause = cause.InnerException)
        {
            if (KnownErrors.FirstOrDefault(error => cause.Message.Contains(error.Substring, StringComparison.Ordinal)).Explanation
                is { } explanation)
                return explanation;
        }

        return null;
    }
}
