using System.Text;
using Regatta.Cli.Bulk;

namespace Regatta.Cli.Commands.Administration;

/// <summary><c>regatta export --admin</c>: writes the tables, rules and quotas of a site, and no tokens.</summary>
internal static class AdminExport
{
    /// <param name="path">The file to write, or <c>-</c> for standard output.</param>
    public static async Task RunAsync(CommandInvocation run, string path, CancellationToken token)
    {
        byte[] text = Encoding.UTF8.GetBytes(AdminFileWriter.Format(await AdminState.ReadAsync(run, token)));
        if (path == "-")
        {
            await run.Context.Output.WriteAsync(text, token);
            await run.Context.Output.FlushAsync(token);
            return;
        }

        using AtomicFileWriter file = AtomicFileWriter.Create(path);
        await file.Stream.WriteAsync(text, token);
        file.Commit();
    }
}
