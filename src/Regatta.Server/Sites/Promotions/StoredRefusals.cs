using System.Text;
using Microsoft.Extensions.Logging;
using Regatta.Storage.DataDirectory;
using Regatta.Storage.Files;

namespace Regatta.Server.Sites.Promotions;

/// <summary>
/// Persists the addresses of the nodes that do not accept this site as the leader site. Their objections then keep blocking writes after
/// this node restarts, even if those nodes no longer answer. Not thread-safe.
/// </summary>
internal sealed partial class StoredRefusals(NodeDirectory directory, ILogger<StoredRefusals> logger)
{
    public IReadOnlySet<string> Addresses { get; private set; } =
        new HashSet<string>(File.Exists(directory.RefusalsPath) ? File.ReadAllLines(directory.RefusalsPath) : []);

    /// <summary>Replaces the stored addresses. The write is durable on return. Disk errors are only logged.</summary>
    public void Replace(HashSet<string> addresses)
    {
        if (addresses.SetEquals(Addresses))
            return;
        Addresses = addresses;
        try
        {
            MirroredFile.Write(directory.RefusalsPath, Encoding.UTF8.GetBytes(string.Join('\n', addresses)));
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            LogNotStored(e.Message);
        }
    }

    [LoggerMessage(LogLevel.Warning,
        "List of the sites that refuse this one could not be stored, so it may be outdated after a restart: {Reason}")]
    private partial void LogNotStored(string reason);
}
