using System.Text;
using Regatta.Cli.Bulk;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands.Kv;

/// <summary>The file of <c>kv watch --position-file</c>: one line with a watch's opaque position. Not thread-safe.</summary>
internal sealed class WatchPositionFile(string path)
{
    private string _saved = "";

    /// <summary>Sets the request's start. A first run saves it at once, so that the next run misses nothing.</summary>
    public async Task ResumeAsync(CreateWatch request, RegattaClient client, CancellationToken token)
    {
        if (Path.Exists(path))
        {
            _saved = FileArgumentReader.ReadText(path).Trim();
            if (_saved.Length == 0 || !_saved.All(static character => char.IsAsciiHexDigit(character) || character == '-'))
            {
                throw CommandException.UsageError(
                    $"--position-file: {path} does not hold a position", "use another file, or delete this one to start again");
            }
        }
        else if (request.StartRevision == 0)
        {
            RangeRequest read = new() { Table = request.Table, Key = request.Key, KeysOnly = true };
            Save((await client.Kv.RangeAsync(read, token)).Position);
        }
        else
        {
            // Fail now if the file cannot be written, and not after the first events.
            AtomicFileWriter.Create(path).Dispose();
            return;
        }

        request.StartRevision = 0;
        request.Position = _saved;
    }

    public void Save(string position)
    {
        if (position.Length == 0)
            throw new CommandException(ExitCode.Failed, "--position-file: the node sends no positions", "upgrade the node");
        if (position == _saved)
            return;
        using AtomicFileWriter file = AtomicFileWriter.Create(path);
        file.Stream.Write(Encoding.ASCII.GetBytes(position + "\n"));
        file.Commit();
        _saved = position;
    }
}
