using System.CommandLine;
using Duende.IdentityModel.Client;
using Regatta.Cli.Running;
using Regatta.Cli.SignIn;
using Regatta.Client;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Access.Oidc;
using ClientOptions = Regatta.Client.ClientOptions;

namespace Regatta.Cli.Commands;

internal static class LoginCommand
{
    public const string Name = "login";

    public static Command Create(CommonCliOptions common)
    {
        Option<bool> logout = new("--logout") { Description = "Sign out of all sites, and ask the issuer to end the sign-in." };
        Command login = new(
            Name,
            "Sign in with your company's identity provider. Later commands for the same endpoints use the sign-in, unless you give them a "
                + "token or a client certificate.") { logout };
        return common.SetAction(
            common.WithClientOptions(login), (run, token) => run.Get(logout) ? SignOutAsync(run, token) : SignInAsync(run, token));
    }

    private static async Task SignInAsync(CommandInvocation run, CancellationToken cancellationToken)
    {
        ClientOptions connection = run.ConnectionOptions;
        if (connection.Token.Length > 0 || connection.Certificates is { Certificate.Length: > 0 })
        {
            throw CommandException.UsageError(
                "cannot sign in while a token or a client certificate is set, because commands would use that credential instead",
                "remove the token or certificate from your options and environment, or switch to a context without one: "
                + "`regatta context set NAME --endpoints HOST:PORT --cacert FILE`");
        }

        if (SavedSignIn.FindImplicitPlaintextEndpoint(connection) is { } insecureEndpoint)
        {
            throw CommandException.UsageError(
                $"cannot sign in at {insecureEndpoint} without TLS, because others on the network could read your token",
                $"write https://{insecureEndpoint} or pass --cacert; to accept the risk, "
                    + $"write http://{insecureEndpoint} here and in later commands");
        }

        SignInInfo signInInfo = await run.Client.Access.GetSignInAsync(cancellationToken);
        if (signInInfo.Issuer.Length == 0)
        {
            throw new CommandException(
                ExitCode.Failed, "sign-in is not set up at this node", "set access.oidc-issuer and access.oidc-client-id on every node");
        }

        string idToken = await SignInForIdTokenAsync(signInInfo, connection, run.Context, cancellationToken);
        using RegattaClient client = new(connection with { TokenSource = () => idToken });
        SignInInfo caller = await client.Access.GetSignInAsync(cancellationToken);
        if (caller.Problem.Length > 0)
            throw new CommandException(ExitCode.Failed, IssuerException.Sanitize(caller.Problem));
        await run.PrintFieldsAsync(("name", caller.Name), ("groups", caller.Groups.ToArray()));
    }

    /// <summary>
    /// Signs in and returns an ID token. Never reuses a saved sign-in, because any server can name its issuer and client ID.
    /// </summary>
    private static async Task<string> SignInForIdTokenAsync(
        SignInInfo signInInfo, ClientOptions connection, CommandContext context, CancellationToken cancellationToken)
    {
        string servers = string.Join(
            ", ", connection.Endpoints.Select(static endpoint => endpoint.UsesTls == false ? $"{endpoint} (no TLS)" : $"{endpoint}"));
        context.StandardError.WriteLine(
            IssuerException.Sanitize($"{servers} will get your token for the client '{signInInfo.ClientId}' of {signInInfo.Issuer}."));
        context.StandardError.WriteLine(
            "With it, that site can act as you wherever this client is accepted. Stop unless you trust it.");
        using OidcIssuerClient issuer = OidcIssuerClient.Create();
        SavedSignIn newSignIn = await new OAuthDeviceFlow(issuer, context).RunAsync(signInInfo, cancellationToken);

        SignInFile file = new(context);
        using IDisposable fileLock = await file.LockAsync(cancellationToken);
        ILookup<bool, SavedSignIn> bySameAccount = file.Read().ToLookup(newSignIn.IsSameAccount);
        string[] nodes = SavedSignIn.GetNodeIdentifiers(connection);
        // Each node belongs to one account. An account without nodes stays in the file, so that signing out revokes its token.
        file.Write(
        [
            newSignIn with { Nodes = [.. bySameAccount[true].SelectMany(static account => account.Nodes).Union(nodes)] },
            .. bySameAccount[false].Select(account => account with { Nodes = [.. account.Nodes.Except(nodes)] }),
        ]);
        return newSignIn.IdToken;
    }

    private static async Task SignOutAsync(CommandInvocation run, CancellationToken cancellationToken)
    {
        SignInFile file = new(run.Context);
        using IDisposable fileLock = await file.LockAsync(cancellationToken);
        List<SavedSignIn> signIns = file.Read();
        file.Write([]);
        using OidcIssuerClient issuer = OidcIssuerClient.Create();
        foreach (SavedSignIn signIn in signIns.Where(static account => account.RefreshToken is not null))
        {
            try
            {
                TokenRevocationRequest request = new()
                {
                    Address = signIn.RevocationEndpoint ?? throw new IssuerException($"{signIn.Issuer} does not offer token revocation"),
                    Token = signIn.RefreshToken!,
                };
                TokenRevocationResponse reply = await signIn.SendAsync(issuer.RevokeTokenAsync, request, cancellationToken);
                if (reply.GetOAuthError() is not null)
                    throw signIn.CreateError(reply);
            }
            catch (IssuerException e)
            {
                run.Warn($"your tokens are deleted here, but not revoked: {e.Message}", "end the session at your identity provider");
            }
        }

        await run.PrintRowsAsync(["issuer", "state"], signIns.Select(static account => (object[])[account.Issuer, "signed out"]));
    }
}
