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
    public static async Task RunAsync(Invocation run, PastState past, CancellationToken token)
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

        if (reply.Difference is { } changed && run.Context.ErrorIsTerminal && !run.HasFormat)
        {
            await run.Context.Error.WriteAsync(DiffText.Of(
                new KeyFolder(past.Table, ByteString.Empty), [new Change(past.Key, changed.Now?.Value, changed.Then?.Value)],
                withValues: true, withColors: !run.Context.WithoutColors));
        }

        await run.PrintFieldsAsync(("revision", reply.Header.Revision), ("changed", reply.Changed), ("as_of_revision", reply.Revision));
    }
}
