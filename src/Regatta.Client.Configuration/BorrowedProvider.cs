using Microsoft.Extensions.Configuration;

namespace Regatta.Client.Configuration;

/// <summary>Lets a temporary configuration read another one's provider without reloading or disposing it.</summary>
internal sealed class BorrowedProvider(IConfigurationProvider source) : ConfigurationProvider
{
    public override bool TryGet(string key, out string? value) => source.TryGet(key, out value);

    public override IEnumerable<string> GetChildKeys(IEnumerable<string> earlierKeys, string? parentPath) =>
        source.GetChildKeys(earlierKeys, parentPath);
}
