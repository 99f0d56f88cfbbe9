using System.CommandLine;
using Google.Protobuf;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

internal static class AccessCommands
{
    public static Command Create(CommonCliOptions common) => common.WithClientOptions(new Command(
        "access",
        "Manage access rules and tokens. Until you add a rule, anyone who can connect has full access. The first rule must be `regatta "
            + "access grant YOU '*' admin`, where YOU is the name in your client certificate or token.")
    {
        BuildGrantOrRevoke("grant", "Grant rights to an identity, replacing any rule it has for the same tables and prefix.", isGrant: true,
            common),
        BuildGrantOrRevoke("revoke", "Remove a rule and cancel any watches that depend on it.", isGrant: false, common),
        BuildList(common),
        BuildTokenCommand(common),
    });

    private static Command BuildGrantOrRevoke(string name, string description, bool isGrant, CommonCliOptions common)
    {
        Positional<string> identity = new("WHO",
            "The common name in a client certificate, or the owner of a token. Use group:NAME to match a certificate's organization, or "
                + "'*' to match everyone.");
        Positional<string> tables = new("TABLES",
            "A table name, a name prefix followed by *, or '*' for all tables. Use TABLE@draft for only the draft of a staged table.");
        Positional<string> rights = new("RIGHTS",
            "Comma-separated list of rights. Clients can have read, write, release, hotfix, reject, and admin (which includes them all). "
                + "A site's nodes can have follow, forward and promote, on '*' only.");
        ValueOption<string?> prefix = new("--prefix", "PREFIX", "Limit the rule to keys with this prefix.");
        Flag certificate = new("--certificate",
            "Revoke the key of a client or node for good, instead of a rule. WHO is its certificate file, or the SHA-256 of the public key "
                + "in hexadecimal. TABLES must be '*'.");
        Command command = new(name, description) { identity, tables };
        if (isGrant)
            command.Add(rights);
        else
            command.Add(certificate);
        command.Add(prefix);
        return common.SetAction(command, async (run, token) =>
        {
            AccessRule rule = new()
            {
                Who = run.Get(identity),
                Tables = run.Get(tables),
                Prefix = ByteString.CopyFromUtf8(run.Get(prefix) ?? ""),
            };
            if (!isGrant && run.Get(certificate))
            {
                await CertificateKeyRevocation.RunAsync(run, rule, token);
                return;
            }

            AccessChanged response;
            if (isGrant)
            {
                RightsText.Set(rule, run.Get(rights));
                response = await run.Client.Access.GrantAsync(rule, token);
            }
            else
            {
                response = await run.Client.Access.RevokeAsync(rule, token);
            }

            await run.PrintFieldsAsync(("revision", response.Revision));
            foreach (string note in response.Notes)
                run.Warn(note);
        });
    }

    private static Command BuildList(CommonCliOptions common)
    {
        Flag credentials = new("--credentials", "List the tokens with their ids and expiry, and the revoked keys, instead of the rules.");
        Command command = new("list", "List access rules.") { credentials };
        return common.SetAction(command, async (run, token) =>
        {
            ListAccessResponse reply = await run.Client.Access.ListAsync(token);
            if (run.Get(credentials))
            {
                await run.PrintRowsAsync(["kind", "who", "expires", "id", "created"], GetCredentialRows(reply));
                return;
            }

            await run.PrintRowsAsync(["who", "tables", "prefix", "rights"], reply.Rules.Select(
                static rule => (object[])[rule.Who, rule.Tables, rule.Prefix, RightsText.Format(rule)]));
        });
    }

    private static IEnumerable<object?[]> GetCredentialRows(ListAccessResponse reply)
    {
        foreach (TokenInfo token in reply.TokenDetails)
        {
            yield return
                ["token", token.Who, ResultPrinter.FormatUnixTime(token.ExpiryMs), token.Id, ResultPrinter.FormatUnixTime(token.CreatedMs)];
        }

        foreach (string hash in reply.RevokedKeys)
            yield return ["revoked key", hash, null, null, null];
    }

    private static Command BuildTokenCommand(CommonCliOptions common)
    {
        Positional<string> identity = new("WHO", "The identity that owns the token.");
        ValueOption<string?> ttl = new("--ttl", "DURATION",
            "How long the token is valid, such as 12h or 90d. Without it, the token never expires. It cannot outlive your own token.");
        Command create =
            new("create", "Create a token that authenticates a client as WHO. The token is shown only once.") { identity, ttl };
        common.SetAction(create, async (run, token) =>
        {
            RegattaClient client = run.Client;
            string newToken;
            if (run.Get(ttl) is { } text)
            {
                TimeSpan lifetime = DurationArgument.Parse(text, "--ttl", TimeSpan.FromSeconds(1), DurationArgument.MaxAge);
                newToken = await client.Access.CreateTokenAsync(run.Get(identity), lifetime, token);
            }
            else
            {
                newToken = await client.Access.CreateTokenAsync(run.Get(identity), token);
            }

            // The simple format prints only the token, so the output can be saved and passed to --token-file.
            await (run.GetFormat() == OutputFormat.Simple
                ? run.Context.PrintLineAsync(newToken)
                : run.PrintFieldsAsync(("token", newToken)));
        });
        ValueOption<string?> id = new("--id", "ID", "Delete only this token. `regatta access list --credentials` shows the ids.");
        Command delete =
            new("delete", "Delete one or all of an identity's tokens, except the one used to run this command.") { identity, id };
        common.SetAction(delete, async (run, token) =>
        {
            AccessChanged response = await (run.Get(id) is { } tokenId
                ? DeleteTokenAsync(run.Client, run.Get(identity), tokenId, token)
                : run.Client.Access.DeleteTokensAsync(run.Get(identity), token));
            await run.PrintFieldsAsync(("revision", response.Revision));
        });
        return new Command("token", "Manage tokens for clients that have no certificate.") { create, delete };
    }

    /// <summary>Checks the owner first, so that an id from the wrong row does not cut off another identity.</summary>
    private static async Task<AccessChanged> DeleteTokenAsync(RegattaClient client, string who, string id, CancellationToken token)
    {
        ListAccessResponse all = await client.Access.ListAsync(token);
        if (all.TokenDetails.Any(details => details.Who == who && details.Id == id))
            return await client.Access.DeleteTokenAsync(id, token);
        throw new CommandException(
            ExitCode.NotFound, $"{who} has no token with that id; nothing was deleted",
            "`regatta access list --credentials` shows the ids");
    }
}
