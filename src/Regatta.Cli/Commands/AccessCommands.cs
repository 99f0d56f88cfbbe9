using System.CommandLine;
using Google.Protobuf;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta access</c>: manages access rules and client tokens.</summary>
internal static class AccessCommands
{
    private const string Read = "read";
    private const string Write = "write";
    private const string Admin = "admin";
    private const string Follow = "follow";
    private const string Forward = "forward";
    private const string Promote = "promote";

    public static Command Create(CommonOptions common) => common.Connected(new Command(
        "access",
        "Who may do what. Without rules everybody who gets through the ports may do everything. The first rule must be `regatta access "
            + "grant YOU '*' admin`, where YOU is the name in the client certificate or token that you use.")
    {
        Change("grant", "Allow an identity something. Replaces what it was allowed with the same tables and prefix.", needsRights: true,
            common),
        Change("revoke", "Remove a rule. Running watches end, too.", needsRights: false, common),
        List(common),
        Token(common),
    });

    private static Command Change(string name, string description, bool needsRights, CommonOptions common)
    {
        Positional<string> who = new("WHO",
            "The common name of a client certificate, or whom a token was created for; group:NAME for the organization in a certificate; "
                + "'*' for everybody.");
        Positional<string> tables = new("TABLES", "A table, the beginning of table names with a * after it, or '*'.");
        Positional<string> rights = new("RIGHTS",
            "Separated by commas. For clients: read, write and admin, which includes both. For the nodes of a site, on '*': follow, "
                + "forward and promote.");
        ValueOption<string?> prefix = new("--prefix", "PREFIX", "Only keys that begin so.");
        Command command = new(name, description) { who, tables };
        if (needsRights)
            command.Add(rights);
        command.Add(prefix);
        return common.Runs(command, async (run, token) =>
        {
            AccessRule rule = new()
            {
                Who = run.Get(who),
                Tables = run.Get(tables),
                Prefix = ByteString.CopyFromUtf8(run.Get(prefix) ?? ""),
            };
            if (needsRights)
                Set(rule, run.Get(rights));
            AccessChanged changed =
                needsRights ? await run.Client.Access.GrantAsync(rule, token) : await run.Client.Access.RevokeAsync(rule, token);
            await run.PrintFieldsAsync(("revision", changed.Revision));
        });
    }

    private static void Set(AccessRule rule, string rights)
    {
        foreach (string right in CommaList.Split(rights))
        {
            _ = right switch
            {
                Read => rule.Read = true,
                Write => rule.Write = true,
                Admin => rule.Admin = true,
                Follow => rule.Follow = true,
                Forward => rule.Forward = true,
                Promote => rule.Promote = true,
                _ => throw CommandException.Usage(
                    $"\"{right}\" is no right",
                    $"write {Read}, {Write}, {Admin}, {Follow}, {Forward} or {Promote}, or several with commas between them"),
            };
        }
    }

    private static string Rights(AccessRule rule) => string.Join(',', new[]
    {
        rule.Read ? Read : null, rule.Write ? Write : null, rule.Admin ? Admin : null,
        rule.Follow ? Follow : null, rule.Forward ? Forward : null, rule.Promote ? Promote : null,
    }.OfType<string>());

    private static Command List(CommonOptions common)
    {
        Command command = new("list", "List the rules.");
        return common.Runs(command, async (run, token) =>
        {
            ListAccessResponse reply = await run.Client.Access.ListAsync(token);
            await run.PrintRowsAsync(["who", "tables", "prefix", "rights"], reply.Rules.Select(
                static rule => (object[])[rule.Who, rule.Tables, rule.Prefix.ToStringUtf8(), Rights(rule)]));
        });
    }

    private static Command Token(CommonOptions common)
    {
        Positional<string> who = new("WHO", "The identity.");
        Command create = new("create", "Create a token: a client that sends it is WHO. It is shown only once.") { who };
        common.Runs(create, async (run, token) =>
        {
            string created = await run.Client.Access.CreateTokenAsync(run.Get(who), token);
            // The simple format is what --token-file reads.
            await (run.Format() == OutputFormat.Simple ? run.Context.PrintLineAsync(created) : run.PrintFieldsAsync(("token", created)));
        });
        Command delete = new("delete", "Delete the tokens of an identity, but not the one that this command uses.") { who };
        common.Runs(delete, async (run, token) =>
        {
            AccessChanged changed = await run.Client.Access.DeleteTokensAsync(run.Get(who), token);
            await run.PrintFieldsAsync(("revision", changed.Revision));
        });
        return new Command("token", "Tokens, for clients without a certificate.") { create, delete };
    }
}
