namespace Regatta.Server.Access.Oidc;

/// <summary>An OpenID Connect issuer did not answer, or its answer cannot be used. The message is for users.</summary>
public sealed class IssuerException(string message, Exception? cause = null) : IOException(message, cause);
