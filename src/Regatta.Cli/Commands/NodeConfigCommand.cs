using System.CommandLine;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands;

internal static class NodeConfigCommand
{
    public static Command Create(CommonCliOptions common) =>
        common.SetAction(new Command("config", "Print the settings of the node that answers, with secrets masked."), async (run, token) =>
        {
            StatusResponse reply = await run.Client.Cluster.StatusAsync(config: true, token);
            await run.PrintRowsAsync(["option", "value"], (reply.Config?.Fields ?? [])
                .OrderBy(static option => option.Key, StringComparer.Ordinal)
                .Select(static object[] (option) =>
                    [option.Key, option.Value.HasStringValue ? option.Value.StringValue : option.Value.ToString()]));
        });
}
