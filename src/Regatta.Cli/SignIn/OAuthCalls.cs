using System.Text.Json;
using Duende.IdentityModel.Client;
using Regatta.Server.Access.Oidc;

namespace Regatta.Cli.SignIn;

/// <summary>Sends the OAuth requests of Duende.IdentityModel on behalf of a sign-in's client.</summary>
internal static class OAuthCalls
{
    /// <returns>The issuer's reply, which has an <see cref="GetOAuthError"/> if the request was refused.</returns>
    /// <exception cref="IssuerException">The issuer did not answer, or not as OAuth prescribes.</exception>
    public static async Task<TReply> SendAsync<TRequest, TReply>(
        this SavedSignIn signIn, Func<TRequest, CancellationToken, Task<TReply>> send, TRequest request, CancellationToken token)
        where TRequest : ProtocolRequest
        where TReply : ProtocolResponse
    {
        using TRequest ownedRequest = request;
        string url = OidcIssuerClient.RequireSecure(request.Address);
        (request.ClientId, request.ClientSecret) = (signIn.ClientId, signIn.PublicSecret);
        request.ClientCredentialStyle = ClientCredentialStyle.PostBody;
        TReply reply = await send(request, token);
        if (reply.HttpResponse is not { } response)
        {
            token.ThrowIfCancellationRequested();
            throw new IssuerException(reply.Error!, reply.Exception) { IsTransient = true };
        }

        if (reply.Json is { ValueKind: not JsonValueKind.Object })
            throw new IssuerException($"the identity provider at {url} did not answer with a JSON object");
        if (response.IsSuccessStatusCode || ((int)response.StatusCode < 500 && reply.GetOAuthError() is not null))
            return reply;
        throw OidcIssuerClient.UnexpectedStatusError(url, response.StatusCode);
    }

    /// <summary>The reply's error code, or null. The library's own property misses it with Google's HTTP statuses, 428 and 403.</summary>
    public static string? GetOAuthError(this ProtocolResponse reply) => reply.GetField("error");

    public static string? GetField(this ProtocolResponse reply, string field) => reply.TryGet(field) is { Length: > 0 } text ? text : null;
}
