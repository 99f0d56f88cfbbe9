namespace Aspire.Hosting;

/// <summary>A node's temporary data directory. It is deleted when the Aspire application host stops.</summary>
internal sealed class TemporaryDirectory : IDisposable
{
    public string Path { get; } = System.IO.Path.Combine(System.IO.Path.GetTempPath(), $"regatta-{Guid.NewGuid():N}");

    public void Dispose()
    {
        try
        {
            if (Directory.Exists(Path))
                Directory.Delete(Path, recursive: true);
        }
        catch (IOException)
        {
            // Cleanup is best effort. It fails if the node is still shutting down and writes another file.
        }
    }
}
