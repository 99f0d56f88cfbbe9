using System.Globalization;
using Microsoft.IdentityModel.Protocols.OpenIdConnect;
using Regatta.Cli.Running;
using Regatta.Server.Access.Oidc;

namespace Regatta.Cli.SignIn;

/// <summary>The device authorization grant (RFC 8628): the user confirms a code in a browser, which may be on another machine.</summary>
internal sealed class DeviceFlow(IssuerClient client, CommandContext context)
{
    private const int DefaultIntervalSeconds = 5;
    private const int DefaultLifetimeSeconds = 600;

    /// <summary>Signs the user in: prints a URL and a code, and waits until the user has confirmed the code in a browser.</summary>
    /// <exception cref="IssuerException">The identity provider or the user refused the sign-in, or the code expired.</exception>
    public async Task<SavedSignIn> RunAsync(string issuer, string clientId, CancellationToken cancellationToken)
    {
        // Get the endpoints from the issuer itself. A malicious node could name a real issuer but supply its own token endpoint.
        OpenIdConnectConfiguration metadata = await client.DiscoverAsync(issuer, cancellationToken);
        if (metadata.DeviceAuthorizationEndpoint is not { Length: > 0 } endpoint)
            throw new IssuerException(
                $"the identity provider {issuer} does not offer the device authorization grant, which `regatta login` needs; "
                + "ask the provider's administrator to enable that grant");
        SavedSignIn signIn = new(issuer, clientId, metadata.TokenEndpoint, metadata.RevocationEndpoint, Nodes: []) { IdToken = "" };
        string scope = string.Join(' ', IssuerClient.Scopes(metadata).Concat(metadata.ScopesSupported.Intersect(["offline_access"])));
        OpenIdConnectMessage code =
            await client.PostAsync(endpoint, new() { ["client_id"] = clientId, ["scope"] = scope }, cancellationToken);
        if (code.Error is not null)
            throw signIn.Refusal(code);
        string? page = code.GetParameter("verification_uri_complete") ?? code.GetParameter("verification_uri");
        if (page is null || code.GetParameter("user_code") is not { } userCode)
            throw new IssuerException(
                $"cannot sign in: the identity provider at {endpoint} did not return a code for you to confirm "
                + "(user_code or verification_uri is missing); report this to the provider's administrator");
        await context.Error.WriteLineAsync(IssuerException.Printable($"Open {page} in a browser, and confirm the code {userCode}"));
        return signIn.With(await PollAsync(signIn, code, cancellationToken), context.Clock.GetUtcNow());
    }

    private static TimeSpan Seconds(string? text, int otherwise) => TimeSpan.FromSeconds(
        ushort.TryParse(text, CultureInfo.InvariantCulture, out ushort seconds) && seconds > 0 ? seconds : otherwise);

    private async Task<OpenIdConnectMessage> PollAsync(SavedSignIn signIn, OpenIdConnectMessage code, CancellationToken cancellationToken)
    {
        Dictionary<string, string> form = new()
        {
            ["grant_type"] = "urn:ietf:params:oauth:grant-type:device_code",
            ["client_id"] = signIn.ClientId,
            ["device_code"] = code.GetParameter("device_code"),
        };
        TimeSpan interval = Seconds(code.GetParameter("interval"), DefaultIntervalSeconds);
        DateTimeOffset expiry = context.Clock.GetUtcNow() + Seconds(code.ExpiresIn, DefaultLifetimeSeconds);
        while (context.Clock.GetUtcNow() < expiry)
        {
            await Task.Delay(interval, context.Clock, cancellationToken);
            OpenIdConnectMessage reply = await client.PostAsync(signIn.TokenEndpoint, form, cancellationToken);
            if (reply.Error == "expired_token")
                break;
            if (reply.Error == "slow_down")
                interval += TimeSpan.FromSeconds(DefaultIntervalSeconds);
            else if (reply.Error != "authorization_pending")
                return reply;
        }

        throw new IssuerException("sign-in failed: the code expired before it was confirmed in the browser; run `regatta login` again");
    }
}
