using System.CommandLine;
using Duende.IdentityModel.Client;
using Regatta.Cli.Running;
using Regatta.Cli.SignIn;
using Regatta.Client;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Access.Oidc;
using ClientOptions = Regatta.Client.ClientOptions;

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

        if (SavedSignIn.PlainByDefault(connection) is { } plain)
        {
            throw CommandException.Usage(
                $"cannot sign in at {plain} without TLS, because others on the network could read your token",
                $"write https://{plain} or pass --cacert; to accept the risk, write http://{plain} here and in later commands");
        }

        SignInInfo site = await run.Client.Access.GetSignInAsync(cancellationToken);
        if (site.Issuer.Length == 0)
        {
            throw new CommandException(
                ExitCode.Failed, "sign-in is not set up at this node", "set access.oidc-issuer and access.oidc-client-id on every node");
        }

        string idToken = await GetTokenAsync(site, connection, run.Context, cancellationToken);
        using RegattaClient client = new(connection with { TokenSource = () => idToken });
        SignInInfo caller = await client.Access.GetSignInAsync(cancellationToken);
        if (caller.Problem.Length > 0)
            throw new CommandException(ExitCode.Failed, IssuerException.Printable(caller.Problem));
        await run.PrintFieldsAsync(("name", caller.Name), ("groups", caller.Groups.ToArray()));
    }

    /// <summary>
    /// Signs in and returns an ID token. Never reuses a saved sign-in, because any server can name its issuer and client ID.
    /// </summary>
    private static async Task<string> GetTokenAsync(
        SignInInfo site, ClientOptions connection, CommandContext context, CancellationToken cancellationToken)
    {
        string servers = string.Join(", ", connection.Endpoints.Select(static one => one.UsesTls == false ? $"{one} (no TLS)" : $"{one}"));
        await context.Error.WriteLineAsync(
            IssuerException.Printable($"{servers} will get your token for the client '{site.ClientId}' of {site.Issuer}."));
        await context.Error.WriteLineAsync("With it, that site can act as you wherever this client is accepted. Stop unless you trust it.");
        using IssuerClient issuer = IssuerClient.Create();
        SavedSignIn fresh = await new DeviceFlow(issuer, context).RunAsync(site, cancellationToken);

        SignInFile file = new(context);
        using IDisposable locked = await file.LockAsync(cancellationToken);
        ILookup<bool, SavedSignIn> isSame = file.Read().ToLookup(fresh.IsSameAccount);
        string[] nodes = SavedSignIn.NodesOf(connection);
        // Each node belongs to one account. An account without nodes stays in the file, so that signing out revokes its token.
        file.Write(
        [
            fresh with { Nodes = [.. isSame[true].SelectMany(static one => one.Nodes).Union(nodes)] },
            .. isSame[false].Select(one => one with { Nodes = [.. one.Nodes.Except(nodes)] }),
        ]);
        return fresh.IdToken;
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
                TokenRevocationRequest request = new()
                {
                    Address = signIn.RevocationEndpoint ?? throw new IssuerException($"{signIn.Issuer} does not offer token revocation"),
                    Token = signIn.RefreshToken!,
                };
                TokenRevocationResponse reply = await signIn.SendAsync(issuer.RevokeTokenAsync, request, cancellationToken);
                if (reply.OAuthError() is not null)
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
