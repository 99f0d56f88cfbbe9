namespace Regatta.Server.Access.Oidc;

/// <summary>An OpenID Connect issuer did not answer, or its answer cannot be used. The message is for users.</summary>
public sealed class IssuerException(string message, Exception? cause = null) : IOException(Sanitize(message), cause)
{
    /// <summary>Whether the issuer did not answer or was overloaded, so that the same request can succeed later.</summary>
    public bool IsTransient { get; init; }

    /// <summary>Removes control characters, so that text from the issuer cannot inject escape sequences into the user's terminal.</summary>
    public static string Sanitize(string text) => string.Concat(text.Where(static character => !char.IsControl(character)));
}
