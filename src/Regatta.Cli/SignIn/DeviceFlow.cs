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
internal sealed class DeviceFlow(IssuerClient client, CommandContext context)
{
    private const int DefaultIntervalSeconds = 5;
    private const int DefaultLifetimeSeconds = 600;

    /// <summary>Signs the user in: prints a URL and a code, and waits until the user has confirmed the code in a browser.</summary>
    /// <exception cref="IssuerException">The identity provider or the user refused the sign-in, or the code expired.</exception>
    public async Task<SavedSignIn> RunAsync(SignInInfo site, CancellationToken cancellationToken)
    {
        // Get the endpoints from the issuer itself. A malicious node could name a real issuer but supply its own token endpoint.
        OpenIdConnectConfiguration metadata = await client.DiscoverAsync(site.Issuer, cancellationToken);
        if (metadata.DeviceAuthorizationEndpoint is not { Length: > 0 } endpoint)
            throw new IssuerException(
                $"the identity provider {site.Issuer} does not offer the device authorization grant, which `regatta login` needs; "
                + "ask the provider's administrator to enable that grant");
        SavedSignIn signIn = new(site.Issuer, site.ClientId, metadata.TokenEndpoint, metadata.RevocationEndpoint, Nodes: [])
        {
            IdToken = "",
            PublicSecret = site.PublicSecret.Length > 0 ? site.PublicSecret : null,
        };
        IEnumerable<string> scopes = site.Scopes.Count > 0
            ? site.Scopes
            : IssuerClient.Scopes(metadata).Concat(metadata.ScopesSupported.Intersect(["offline_access"]));
        (DeviceAuthorizationResponse code, Parameters proof) = await BeginAsync(signIn, endpoint, scopes, cancellationToken);
        // Google's name for the page, verification_url, predates the RFC.
        string? page = code.Text("verification_uri_complete") ?? code.Text("verification_uri") ?? code.Text("verification_url");
        if (page is null || code.Text("user_code") is not { } userCode || string.IsNullOrWhiteSpace(code.DeviceCode))
            throw new IssuerException(
                $"cannot sign in: the identity provider at {endpoint} did not return a code for you to confirm "
                + "(device_code, user_code or verification_uri is missing); report this to the provider's administrator");
        await context.Error.WriteLineAsync(IssuerException.Printable($"Open {page} in a browser, and confirm the code {userCode}"));
        return signIn.With(await PollAsync(signIn, code, proof, cancellationToken), context.Clock.GetUtcNow());
    }

    private static TimeSpan Seconds(string? text, int otherwise) => TimeSpan.FromSeconds(
        ushort.TryParse(text, CultureInfo.InvariantCulture, out ushort seconds) && seconds > 0 ? seconds : otherwise);

    /// <summary>
    /// Asks for a code, and again with PKCE (RFC 7636) if the issuer refuses. Keycloak can require PKCE here. But no standard defines it
    /// for this grant and no metadata announces it, so other issuers do not get it.
    /// </summary>
    /// <returns>The code, and the further parameters that redeem it.</returns>
    private async Task<(DeviceAuthorizationResponse Code, Parameters Proof)> BeginAsync(
        SavedSignIn signIn, string endpoint, IEnumerable<string> scopes, CancellationToken cancellationToken)
    {
        DeviceAuthorizationResponse code = await AskAsync([]);
        if (code.OAuthError() is null)
            return (code, []);
        string verifier = Base64Url.EncodeToString(RandomNumberGenerator.GetBytes(32));
        string challenge = Base64Url.EncodeToString(SHA256.HashData(Encoding.ASCII.GetBytes(verifier)));
        code = await AskAsync(new() { { "code_challenge", challenge }, { "code_challenge_method", "S256" } });
        return code.OAuthError() is null ? (code, new Parameters { { "code_verifier", verifier } }) : throw signIn.Refusal(code);

        Task<DeviceAuthorizationResponse> AskAsync(Parameters more) => signIn.SendAsync(
            client.RequestDeviceAuthorizationAsync,
            new DeviceAuthorizationRequest { Address = endpoint, Scope = string.Join(' ', scopes), Parameters = more }, cancellationToken);
    }

    private async Task<TokenResponse> PollAsync(
        SavedSignIn signIn, DeviceAuthorizationResponse code, Parameters proof, CancellationToken cancellationToken)
    {
        TimeSpan interval = Seconds(code.Text("interval"), DefaultIntervalSeconds);
        DateTimeOffset expiry = context.Clock.GetUtcNow() + Seconds(code.Text("expires_in"), DefaultLifetimeSeconds);
        while (context.Clock.GetUtcNow() < expiry)
        {
            await Task.Delay(interval, context.Clock, cancellationToken);
            DeviceTokenRequest request = new() { Address = signIn.TokenEndpoint, DeviceCode = code.DeviceCode!, Parameters = proof };
            TokenResponse reply = await signIn.SendAsync(client.RequestDeviceTokenAsync, request, cancellationToken);
            if (reply.OAuthError() == "expired_token")
                break;
            if (reply.OAuthError() == "slow_down")
                interval += TimeSpan.FromSeconds(DefaultIntervalSeconds);
            else if (reply.OAuthError() != "authorization_pending")
                return reply;
        }

        throw new IssuerException("sign-in failed: the code expired before it was confirmed in the browser; run `regatta login` again");
    }
}
