using System.CommandLine;
using Microsoft.IdentityModel.Protocols.OpenIdConnect;
using Regatta.Cli.Running;
using Regatta.Cli.SignIn;
using Regatta.Client;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Access.Oidc;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta login</c>: signs in with OpenID Connect, or signs out.</summary>
internal static class LoginCommand
{
    public const string Name = "login";

    public static Command Create(CommonOptions common)
    {
        Option<bool> logout = new("--logout") { Description = "Sign out of all sites, and ask the issuer to end the sign-in." };
        Command login = new(
            Name,
            "Sign in with your company's identity provider. Later commands for the same endpoints use the sign-in, unless you give them a "
                + "token or a client certificate.") { logout };
        return common.Runs(common.Connected(login), (run, token) => run.Get(logout) ? SignOutAsync(run, token) : SignInAsync(run, token));
    }

    private static async Task SignInAsync(Invocation run, CancellationToken cancellationToken)
    {
        ClientOptions connection = run.Connection;
        if (connection.Token.Length > 0 || connection.Certificates is { Certificate.Length: > 0 })
        {
            throw CommandException.Usage(
                "cannot sign in while a token or a client certificate is set, because commands would use that credential instead",
                "remove the token or certificate from your options and environment, or switch to a context without one: "
                + "`regatta context set NAME --endpoints HOST:PORT --cacert FILE`");
        }

        SignInInfo site = await run.Client.Access.GetSignInAsync(cancellationToken);
        if (site.Issuer.Length == 0)
        {
            throw new CommandException(
                ExitCode.Failed, "sign-in is not set up at this node", "set access.oidc-issuer and access.oidc-client-id on every node");
        }

        string idToken = await GetTokenAsync(site, SavedSignIn.NodesOf(connection), run.Context, cancellationToken);
        using RegattaClient client = new(connection with { TokenSource = () => idToken });
        SignInInfo caller = await client.Access.GetSignInAsync(cancellationToken);
        if (caller.Problem.Length > 0)
            throw new CommandException(ExitCode.Failed, caller.Problem);
        await run.PrintFieldsAsync(("name", caller.Name), ("groups", caller.Groups.ToArray()));
    }

    /// <summary>
    /// Signs in and returns an ID token. The first login to these nodes reuses a saved sign-in from the same identity provider, if
    /// possible. Logging in to them again always starts a new sign-in, so that the user can switch accounts.
    /// </summary>
    private static async Task<string> GetTokenAsync(
        SignInInfo site, string[] nodes, CommandContext context, CancellationToken cancellationToken)
    {
        SignInFile file = new(context);
        if (file.Read().Find(IsOfSite) is { } known && nodes.Except(known.Nodes).Any())
        {
            await using ActiveSignIn active = await ActiveSignIn.StartAsync(known, context, cancellationToken);
            if (!active.HasExpired)
                return await SaveAsync(saved => saved ?? known);
        }

        using IssuerClient issuer = IssuerClient.Create();
        SavedSignIn fresh = await new DeviceFlow(issuer, context).RunAsync(site.Issuer, site.ClientId, cancellationToken);
        return await SaveAsync(saved => fresh with { Nodes = saved?.Nodes ?? [] });

        bool IsOfSite(SavedSignIn one) => one.IsFrom(site.Issuer, site.ClientId);

        async Task<string> SaveAsync(Func<SavedSignIn?, SavedSignIn> replace)
        {
            using IDisposable locked = await file.LockAsync(cancellationToken);
            List<SavedSignIn> all = file.Read();
            SavedSignIn next = replace(all.Find(IsOfSite));
            // Put this sign-in at the top of the file. Commands use the first matching entry, and an old entry from the site's previous
            // issuer might also match.
            file.Write([next with { Nodes = [.. next.Nodes.Union(nodes)] }, .. all.Where(one => !IsOfSite(one))]);
            return next.IdToken;
        }
    }

    private static async Task SignOutAsync(Invocation run, CancellationToken cancellationToken)
    {
        SignInFile file = new(run.Context);
        using IDisposable locked = await file.LockAsync(cancellationToken);
        List<SavedSignIn> all = file.Read();
        file.Write([]);
        using IssuerClient issuer = IssuerClient.Create();
        foreach (SavedSignIn signIn in all.Where(static one => one.RefreshToken is not null))
        {
            try
            {
                OpenIdConnectMessage reply = await issuer.PostAsync(
                    signIn.RevocationEndpoint ?? throw new IssuerException($"{signIn.Issuer} does not offer token revocation"),
                    new() { ["client_id"] = signIn.ClientId, ["token"] = signIn.RefreshToken! }, cancellationToken);
                if (reply.Error is not null)
                    throw signIn.Refusal(reply);
            }
            catch (IssuerException e)
            {
                run.Warn($"your tokens are deleted here, but not revoked: {e.Message}", "end the session at your identity provider");
            }
        }

        await run.PrintRowsAsync(["issuer", "state"], all.Select(static one => (object[])[one.Issuer, "signed out"]));
    }
}
