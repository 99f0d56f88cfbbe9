using Google.Protobuf;
using Regatta.Cli.Files;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.Channels;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary>
/// <c>regatta table revert</c> for one key: writes an earlier value again. Works at any site, and requires rights only to that key.
/// </summary>
internal static class KeyRevert
{
    public static async Task RunAsync(CommandInvocation run, PastState past, CancellationToken token)
    {
        RevertResponse reply;
        try
        {
            reply = await run.Client.History.RevertAsync(past, token);
        }
        catch (RegattaException e) when (e.Reason == ErrorReasons.NoHistory)
        {
            throw new CommandException(ExitCode.NotFound, e.Message, "check the key and the table");
        }

        if (reply.Difference is { } difference && run.Context.IsStderrTerminal && !run.HasOutputFormat)
        {
            run.Context.StandardError.Write(DiffText.Format(
                new KeyFolder(past.Table, ByteString.Empty), [new KeyDiff(past.Key, difference.Now?.Value, difference.Then?.Value)],
                withValues: true, withColors: !run.Context.IsColorDisabled));
        }

        await run.PrintFieldsAsync(("revision", reply.Header.Revision), ("changed", reply.Changed), ("as_of_revision", reply.Revision));
    }
}
