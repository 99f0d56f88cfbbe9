using System.Buffers.Text;
using System.Globalization;
using System.Security.Cryptography;
using System.Text;
using Duende.IdentityModel.Client;
using Microsoft.IdentityModel.Protocols.OpenIdConnect;
using Regatta.Cli.Running;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Access.Oidc;

namespace Regatta.Cli.SignIn;

/// <summary>The device authorization grant (RFC 8628): the user confirms a code in a browser, which may be on another machine.</summary>
internal sealed class OAuthDeviceFlow(OidcIssuerClient client, CommandContext context)
{
    private const int DefaultPollIntervalSeconds = 5;
    private const int DefaultCodeLifetimeSeconds = 600;

    /// <summary>Signs the user in: prints a URL and a code, and waits until the user has confirmed the code in a browser.</summary>
    /// <exception cref="IssuerException">The identity provider or the user refused the sign-in, or the code expired.</exception>
    public async Task<SavedSignIn> RunAsync(SignInInfo signInInfo, CancellationToken cancellationToken)
    {
        // Get the endpoints from the issuer itself. A malicious node could name a real issuer but supply its own token endpoint.
        OpenIdConnectConfiguration metadata = await client.DiscoverAsync(signInInfo.Issuer, cancellationToken);
        if (metadata.DeviceAuthorizationEndpoint is not { Length: > 0 } endpoint)
            throw new IssuerException(
                $"the identity provider {signInInfo.Issuer} does not offer the device authorization grant, which `regatta login` needs; "
                + "ask the provider's administrator to enable that grant");
        SavedSignIn signIn = new(signInInfo.Issuer, signInInfo.ClientId, metadata.TokenEndpoint, metadata.RevocationEndpoint, Nodes: [])
        {
            IdToken = "",
            PublicSecret = signInInfo.PublicSecret.Length > 0 ? signInInfo.PublicSecret : null,
        };
        IEnumerable<string> scopes = signInInfo.Scopes.Count > 0
            ? signInInfo.Scopes
            : OidcIssuerClient.SelectScopes(metadata).Concat(metadata.ScopesSupported.Intersect(["offline_access"]));
        (DeviceAuthorizationResponse code, Parameters pkce) = await AuthorizeDeviceAsync(signIn, endpoint, scopes, cancellationToken);
        // Google's name for the page, verification_url, predates the RFC.
        string? verificationUrl = code.GetField("verification_uri_complete") ?? code.GetField("verification_uri")
            ?? code.GetField("verification_url");
        if (verificationUrl is null || code.GetField("user_code") is not { } userCode || string.IsNullOrWhiteSpace(code.DeviceCode))
            throw new IssuerException(
                $"cannot sign in: the identity provider at {endpoint} did not return a code for you to confirm "
                + "(device_code, user_code or verification_uri is missing); report this to the provider's administrator");
        context.StandardError.WriteLine(
            IssuerException.Sanitize($"Open {verificationUrl} in a browser, and confirm the code {userCode}"));
        return signIn.WithTokens(await PollAsync(signIn, code, pkce, cancellationToken), context.Clock.GetUtcNow());
    }

    private static TimeSpan ParseSeconds(string? text, int fallback) => TimeSpan.FromSeconds(
        ushort.TryParse(text, CultureInfo.InvariantCulture, out ushort seconds) && seconds > 0 ? seconds : fallback);

    /// <summary>
    /// Asks for a code, and again with PKCE (RFC 7636) if the issuer refuses. Keycloak can require PKCE here. But no standard defines it
    /// for this grant and no metadata announces it, so other issuers do not get it.
    /// </summary>
    /// <returns>The code, and the further parameters that redeem it.</returns>
    private async Task<(DeviceAuthorizationResponse Code, Parameters Pkce)> AuthorizeDeviceAsync(
        SavedSignIn signIn, string endpoint, IEnumerable<string> scopes, CancellationToken cancellationToken)
    {
        DeviceAuthorizationResponse code = await RequestCodeAsync([]);
        if (code.GetOAuthError() is null)
            return (code, []);
        string verifier = Base64Url.EncodeToString(RandomNumberGenerator.GetBytes(32));
        string challenge = Base64Url.EncodeToString(SHA256.HashData(Encoding.ASCII.GetBytes(verifier)));
        code = await RequestCodeAsync(new() { { "code_challenge", challenge }, { "code_challenge_method", "S256" } });
        if (code.GetOAuthError() is not null)
            throw signIn.CreateError(code);
        return (code, new Parameters { { "code_verifier", verifier } });

        Task<DeviceAuthorizationResponse> RequestCodeAsync(Parameters parameters) => signIn.SendAsync(
            client.RequestDeviceAuthorizationAsync,
            new DeviceAuthorizationRequest { Address = endpoint, Scope = string.Join(' ', scopes), Parameters = parameters },
            cancellationToken);
    }

    private async Task<TokenResponse> PollAsync(
        SavedSignIn signIn, DeviceAuthorizationResponse code, Parameters pkce, CancellationToken cancellationToken)
    {
        TimeSpan interval = ParseSeconds(code.GetField("interval"), DefaultPollIntervalSeconds);
        DateTimeOffset expiresAt = context.Clock.GetUtcNow() + ParseSeconds(code.GetField("expires_in"), DefaultCodeLifetimeSeconds);
        while (context.Clock.GetUtcNow() < expiresAt)
        {
            await Task.Delay(interval, context.Clock, cancellationToken);
            DeviceTokenRequest request = new() { Address = signIn.TokenEndpoint, DeviceCode = code.DeviceCode!, Parameters = pkce };
            TokenResponse reply;
            try
            {
                reply = await signIn.SendAsync(client.RequestDeviceTokenAsync, request, cancellationToken);
            }
            catch (IssuerException e) when (e.IsTransient && context.Clock.GetUtcNow() + (2 * interval) < expiresAt)
            {
                // RFC 8628, section 3.5: poll less often, and go on.
                interval *= 2;
                context.StandardError.WriteLine($"still waiting: {e.Message}");
                continue;
            }

            if (reply.GetOAuthError() == "expired_token")
                break;
            if (reply.GetOAuthError() == "slow_down")
                interval += TimeSpan.FromSeconds(DefaultPollIntervalSeconds);
            else if (reply.GetOAuthError() != "authorization_pending")
                return reply;
        }

        throw new IssuerException("sign-in failed: the code expired before it was confirmed in the browser; run `regatta login` again");
    }
}
